"""The packages together with the gateway's other features."""

import threading
import time

import pytest
from programs import PATIENCE, Failure, eventually


@pytest.mark.parametrize(
    ("way", "order"), [("forward", "none"), ("pull", "none"), ("json", "lane"), ("ndjson", "none")]
)
def test_each_job_ends_as_its_handler_says(stack, way, order):
    stack.start(f'order = "{order}"', way)
    # More often than a search for the event in its batch would ask.
    stack.script |= {"evt_declined": [402] * 9, "evt_later": [429] * (4 if "json" in way else 1)}
    stack.gateway.api("pause", {"all": True})
    for event in ["evt_1", "evt_declined", "evt_later", "evt_2"]:
        stack.send(event, "a")
    stack.send("evt_unhandled", type="other")
    stack.gateway.api("resume", {"all": True})
    assert sorted(stack.written()) == ["evt_1", "evt_2", "evt_later"]
    assert stack.in_gateway("select reason from hookgate.dead") == ["permanent"]
    assert "no handler takes this type" in stack.log.read_text()
    assert "snoozed" in stack.in_gateway("select outcome from hookgate.attempts")

    for times in (2, 3):
        # As after a restore of the gateway's database.
        stack.in_gateway("truncate hookgate.replays restart identity; delete from hookgate.attempts where run > 0")
        stack.gateway.run("replay", "evt_1", "--force")
        assert (stack.written().count("evt_1"), len(stack.calls["evt_1"])) == (times, 1)

    # An approval is good for one call.
    stack.script["evt_unclear"] += [500, 500]
    stack.send("evt_unclear", do="keyless")
    stack.decide("approve", eventually("the call", lambda: stack.calls["evt_unclear"])[0])
    with pytest.raises(Failure, match="2000 bytes"):
        stack.decide("confirm", "charge", "--result", f'"{"x" * 2000}"')
    stack.decide("confirm", "charge", "--result", '"Müller"')
    assert (stack.written()[-1], len(stack.calls["evt_unclear"])) == ("evt_unclear", 2)
    assert stack.sql("select charge from credits where event = 'evt_unclear'") == ["Müller"]


def test_nothing_is_written_behind_the_newest(stack):
    stack.start('order = "latest"\ntimeout = "2s"')
    release = threading.Event()
    stack.callback(release.set)
    stack.script["evt_1"] += [release.wait] * 9
    stack.send("evt_1", "a", created=1)
    eventually("the call", lambda: stack.calls["evt_1"])
    # The application's timeout starts when it reads the request, so it can end after the gateway's.
    application_deadline = time.monotonic() + 2
    stack.send("evt_2", "a", created=2)
    assert stack.written() == ["evt_2"]
    eventually("the application's timeout", lambda: time.monotonic() > application_deadline)
    release.set()
    eventually("the late attempt to end", lambda: "has abandoned it" in stack.log.read_text())
    eventually("the finding", lambda: "lane.unfinished" in str(stack.gateway.api("attention")))
    for event in ("evt_1", "evt_2"):
        stack.gateway.run("replay", event, "--force")
    assert stack.written() == ["evt_2", "evt_2"]

    # As after a restore of the gateway's database.
    stack.in_gateway("delete from hookgate.lanes")
    stack.in_gateway("delete from hookgate.object_marks")
    stack.send("evt_0", "a", created=1)
    stack.decide("confirm", "higher version")
    assert (stack.written(), stack.calls["evt_0"]) == (["evt_2", "evt_2"], [])

    stack.script["evt_3"].append(500)
    stack.send("evt_3", "a", created=3, do="keyless")
    eventually("the question", lambda: stack.gateway.items("held"))
    stack.send("evt_4", "a", created=4)
    assert stack.written()[2:] == ["evt_4"]
    eventually("the finding", lambda: "lane.undecided" in str(stack.gateway.api("attention")))


def test_an_event_that_has_outlived_its_guards_waits(stack):
    stack.start()
    stack.gateway.api("pause", {"all": True})
    stack.send("evt_1")
    stack.in_gateway("update hookgate.deliveries set received_at = now() - interval '101 days'")
    stack.gateway.api("resume", {"all": True})
    stack.decide("approve", "guards may be gone")
    assert stack.written() == ["evt_1"]


@pytest.mark.parametrize("detour", [False, True])
def test_no_job_is_done_with_something_left_open(stack, detour):
    # Expired holds are looked for only every ten seconds.
    stack.gateway.env["HOOKGATE_TEST_SPEEDUP"] = "5"
    stack.start()
    stack.send("evt_1", type="invoice.sent", do="after", detour=detour)
    assert (stack.written(), stack.in_gateway("select reason from hookgate.dead")) == (["evt_1"], ["permanent"])
    stack.gateway.run("replay", "evt_1")
    stack.decide("approve", "and then the handler failed")
    assert stack.written() == ["evt_1"]

    stack.script["evt_2"].append(500)
    stack.send("evt_2", detour=True)
    stack.decide("confirm", "no longer gets there", "--result", "5")
    assert (stack.written(), stack.gateway.items("held"), stack.gateway.items("dead")) == (["evt_1"], [], [])

    stack.script["evt_3"].append(500)
    stack.send("evt_3", do="keyless")
    eventually("the question", lambda: stack.gateway.items("held"))
    stack.in_gateway("update hookgate.holds set expires_at = now() where decision is null")
    eventually("its end", lambda: stack.gateway.items("dead"))
    eventually("the finding", lambda: "job.dead" in str(stack.gateway.api("attention")))


def test_a_worker_extends_its_claim_and_finishes_before_it_stops(stack):
    stack.start('timeout = "4s"', "pull")
    release = threading.Event()
    stack.callback(release.set)
    stack.script["evt_1"].append(release.wait)
    stack.send("evt_1")
    eventually("the call", lambda: stack.calls["evt_1"])
    stack.app.terminate()
    lease = f"select 1 from hookgate.workers where leased_until > to_timestamp({time.time() + 8})"
    eventually("a longer lease", lambda: stack.in_gateway(lease))
    release.set()
    assert stack.app.wait(PATIENCE) == 0
    assert stack.in_gateway("select outcome from hookgate.attempts") == ["ok"]


def test_no_replay_brings_an_older_state_back(stack):
    stack.start('order = "latest"\nwhen = { json = "/do", exists = false }')
    for version in (None, 5):
        stack.send(f"evt_filtered_{version}", str(version), created=version, do="")
        stack.send(f"evt_{version}", str(version), created=version)
        stack.gateway.drain()
        stack.gateway.run("replay", f"evt_filtered_{version}", "--handler", "app")
    for kind in ("deleted", "updated"):
        stack.send(f"evt_{kind}", "b", type=f"invoice.{kind}")
        stack.gateway.drain()
    stack.gateway.run("replay", "evt_updated", "--force")
    assert stack.written() == ["evt_None", "evt_5", "evt_deleted"]

    # The new lane knows nothing of what has run.
    stack.change("when =", 'ordering_key = "json:/object"\nwhen =')
    for _ in range(2):
        stack.gateway.run("replay", "evt_updated", "--force")
        stack.decide("confirm", "may have run a newer event")
        assert len(stack.written()) == 3


def test_two_questions_are_asked_once_each(stack):
    stack.start()
    stack.script["evt_1"].append(402)
    stack.send("evt_1")
    stack.gateway.drain()
    stack.in_gateway("update hookgate.deliveries set received_at = now() - interval '101 days'")
    stack.gateway.run("replay", "evt_1")
    stack.decide("confirm", "guards may be gone")
    stack.decide("confirm", "no longer gets there")
    assert (stack.written(), stack.gateway.items("held")) == ([], [])


def test_no_replaced_handler_brings_an_older_state_back(stack):
    stack.start('order = "latest"')
    stack.script["evt_1"].append(402)
    for n in (1, 2):
        stack.send(f"evt_{n}", "a", created=n)
        stack.gateway.drain()
    stack.change('name = "app"', 'name = "new"\nwhen = { json = "/id", exists = true }')
    stack.gateway.run("handlers", "redrive", "app", "--to", "new")
    stack.decide("confirm", "may have run a newer event")
    assert stack.written() == ["evt_2"]


def test_a_replay_hides_no_job_that_has_halted_its_lane(stack):
    stack.start('order = "lane"\non_failure = "halt"\nwhen = { json = "/do", exists = false }')
    stack.script["evt_2"].append(500)
    stack.send("evt_1", "a", do="")
    stack.send("evt_2", "a")
    stack.send("evt_3", "a")
    eventually("the halt", lambda: stack.in_gateway("select 1 from hookgate.lanes where state = 'halted'"))
    stack.gateway.run("replay", "evt_1", "--handler", "app")
    [lane] = stack.gateway.items("lanes")
    assert lane["head"]["failures"] == 1
    stack.gateway.run("lanes", "skip", lane["id"])
    assert stack.written() == ["evt_1", "evt_3"]


@pytest.mark.parametrize("way", ["pull", "json"])
def test_a_handler_sees_what_is_around_a_providers_list(stack, way):
    stack.start(way=way, provider="line")
    (stack.folder / "body").write_text('{"events": [{"type": "message"}],\n"destination": "100% Müller"}')
    stack.gateway.run("send", "stripe", "message", "--data", "body")
    eventually("the handler", lambda: "for 100% Müller 0" in stack.log.read_text())


def test_a_confirmed_step_goes_on_after_the_forwards_key_ttl(stack):
    stack.start('idempotent = true\nkey_ttl = "1h"')
    stack.script["evt_1"].append(500)
    stack.send("evt_1", do="keyless")
    eventually("the question", lambda: stack.gateway.items("held"))
    stack.in_gateway("update hookgate.attempts set started_at = now() - interval '2 hours'")
    stack.decide("confirm", "charge", "--result", "5")
    assert stack.written() == ["evt_1"]
