"""The packages together with the gateway's other features."""

import threading
import time

import pytest
from programs import Failure, eventually


@pytest.mark.parametrize(
    ("way", "order"), [("forward", "none"), ("pull", "none"), ("json", "lane"), ("ndjson", "none")]
)
def test_each_job_ends_as_its_handler_says(scene, way, order):
    scene.start(f'order = "{order}"', way)
    # More often than a search for the event in its batch would ask.
    scene.script |= {"evt_declined": [402] * 9, "evt_later": [429] * (4 if "json" in way else 1)}
    scene.gateway.api("pause", {"all": True})
    for event in ["evt_1", "evt_declined", "evt_later", "evt_2"]:
        scene.send(event, "a")
    scene.send("evt_unhandled", type="other")
    scene.gateway.api("resume", {"all": True})
    assert sorted(scene.written()) == ["evt_1", "evt_2", "evt_later"]
    assert scene.in_gateway("select reason from hookgate.dead") == ["permanent"]
    assert "no handler takes this type" in scene.log.read_text()
    assert "snoozed" in scene.in_gateway("select outcome from hookgate.attempts")

    for times in (2, 3):
        # As after a restore of the gateway's database.
        scene.in_gateway("truncate hookgate.replays restart identity; delete from hookgate.attempts where run > 0")
        scene.gateway.run("replay", "evt_1", "--force")
        assert (scene.written().count("evt_1"), len(scene.calls["evt_1"])) == (times, 1)

    # An approval is good for one call.
    scene.script["evt_unclear"] += [500, 500]
    scene.send("evt_unclear", do="keyless")
    scene.decide("approve", eventually("the call", lambda: scene.calls["evt_unclear"])[0])
    with pytest.raises(Failure, match="2000 bytes"):
        scene.decide("confirm", "charge", "--result", f'"{"x" * 2000}"')
    scene.decide("confirm", "charge", "--result", '"Müller"')
    assert (scene.written()[-1], len(scene.calls["evt_unclear"])) == ("evt_unclear", 2)
    assert scene.sql("select charge from credits where event = 'evt_unclear'") == ["Müller"]


def test_nothing_is_written_behind_the_newest(scene):
    scene.start('order = "latest"\ntimeout = "2s"')
    release = threading.Event()
    scene.callback(release.set)
    scene.script["evt_1"] += [release.wait] * 9
    scene.send("evt_1", "a", created=1)
    eventually("the call", lambda: scene.calls["evt_1"])
    # The application's timeout starts when it reads the request, so it can end after the gateway's.
    application_deadline = time.monotonic() + 2
    scene.send("evt_2", "a", created=2)
    assert scene.written() == ["evt_2"]
    eventually("the application's timeout", lambda: time.monotonic() > application_deadline)
    release.set()
    eventually("the late attempt to end", lambda: "has abandoned it" in scene.log.read_text())
    eventually("the finding", lambda: "lane.unfinished" in str(scene.gateway.api("attention")))
    for event in ("evt_1", "evt_2"):
        scene.gateway.run("replay", event, "--force")
    assert scene.written() == ["evt_2", "evt_2"]

    # As after a restore of the gateway's database.
    scene.in_gateway("delete from hookgate.lanes")
    scene.in_gateway("delete from hookgate.object_marks")
    scene.send("evt_0", "a", created=1)
    scene.decide("confirm", "higher version")
    assert (scene.written(), scene.calls["evt_0"]) == (["evt_2", "evt_2"], [])

    scene.script["evt_3"].append(500)
    scene.send("evt_3", "a", created=3, do="keyless")
    eventually("the question", lambda: scene.gateway.items("held"))
    scene.send("evt_4", "a", created=4)
    assert scene.written()[2:] == ["evt_4"]
    eventually("the finding", lambda: "lane.undecided" in str(scene.gateway.api("attention")))


def test_an_event_that_has_outlived_its_guards_waits(scene):
    scene.start()
    scene.gateway.api("pause", {"all": True})
    scene.send("evt_1")
    scene.in_gateway("update hookgate.deliveries set received_at = now() - interval '101 days'")
    scene.gateway.api("resume", {"all": True})
    scene.decide("approve", "guards may be gone")
    assert scene.written() == ["evt_1"]


@pytest.mark.parametrize("detour", [False, True])
def test_no_job_is_done_with_something_left_open(scene, detour):
    scene.start()
    scene.send("evt_1", type="invoice.sent", do="after", detour=detour)
    assert (scene.written(), scene.in_gateway("select reason from hookgate.dead")) == (["evt_1"], ["permanent"])
    scene.gateway.run("replay", "evt_1")
    scene.decide("approve", "and then the handler failed")
    assert scene.written() == ["evt_1"]

    scene.script["evt_2"].append(500)
    scene.send("evt_2", detour=True)
    scene.decide("confirm", "no longer gets there", "--result", "5")
    assert (scene.written(), scene.gateway.items("held"), scene.gateway.items("dead")) == (["evt_1"], [], [])

    scene.script["evt_3"].append(500)
    scene.send("evt_3", do="keyless")
    eventually("the question", lambda: scene.gateway.items("held"))
    scene.in_gateway("update hookgate.holds set expires_at = now() where decision is null")
    eventually("its end", lambda: scene.gateway.items("dead"))
    eventually("the finding", lambda: "job.dead" in str(scene.gateway.api("attention")))


def test_a_worker_extends_its_claim_and_finishes_before_it_stops(scene):
    scene.start('timeout = "2s"', "pull")
    release = threading.Event()
    scene.callback(release.set)
    scene.script["evt_1"].append(release.wait)
    scene.send("evt_1")
    eventually("the call", lambda: scene.calls["evt_1"])
    scene.app.terminate()
    lease = f"select 1 from hookgate.workers where leased_until > to_timestamp({time.time() + 4})"
    eventually("a longer lease", lambda: scene.in_gateway(lease))
    release.set()
    assert scene.app.wait(60) == 0
    assert scene.in_gateway("select outcome from hookgate.attempts") == ["ok"]


def test_no_replay_brings_an_older_state_back(scene):
    scene.start('order = "latest"\nwhen = { json = "/do", exists = false }')
    for version in (None, 5):
        scene.send(f"evt_filtered_{version}", str(version), created=version, do="")
        scene.send(f"evt_{version}", str(version), created=version)
        scene.gateway.drain()
        scene.gateway.run("replay", f"evt_filtered_{version}", "--handler", "app")
    for kind in ("deleted", "updated"):
        scene.send(f"evt_{kind}", "b", type=f"invoice.{kind}")
        scene.gateway.drain()
    scene.gateway.run("replay", "evt_updated", "--force")
    assert scene.written() == ["evt_None", "evt_5", "evt_deleted"]

    # The new lane knows nothing of what has run.
    scene.change("when =", 'ordering_key = "json:/object"\nwhen =')
    for _ in range(2):
        scene.gateway.run("replay", "evt_updated", "--force")
        scene.decide("confirm", "may have run a newer event")
        assert len(scene.written()) == 3


def test_two_questions_are_asked_once_each(scene):
    scene.start()
    scene.script["evt_1"].append(402)
    scene.send("evt_1")
    scene.gateway.drain()
    scene.in_gateway("update hookgate.deliveries set received_at = now() - interval '101 days'")
    scene.gateway.run("replay", "evt_1")
    scene.decide("confirm", "guards may be gone")
    scene.decide("confirm", "no longer gets there")
    assert (scene.written(), scene.gateway.items("held")) == ([], [])


def test_no_rename_brings_an_older_state_back(scene):
    scene.start('order = "latest"')
    scene.script["evt_1"].append(402)
    for n in (1, 2):
        scene.send(f"evt_{n}", "a", created=n)
        scene.gateway.drain()
    scene.change('name = "app"', 'name = "new"')
    scene.gateway.run("handlers", "redrive", "app", "--to", "new")
    scene.decide("confirm", "may have run a newer event")
    assert scene.written() == ["evt_2"]


def test_a_replay_hides_no_job_that_has_halted_its_lane(scene):
    scene.start('order = "lane"\non_failure = "halt"\nwhen = { json = "/do", exists = false }')
    scene.script["evt_2"].append(500)
    scene.send("evt_1", "a", do="")
    scene.send("evt_2", "a")
    scene.send("evt_3", "a")
    eventually("the halt", lambda: scene.in_gateway("select 1 from hookgate.lanes where state = 'halted'"))
    scene.gateway.run("replay", "evt_1", "--handler", "app")
    [lane] = scene.gateway.items("lanes")
    assert lane["head"]["failures"] == 1
    scene.gateway.run("lanes", "skip", lane["id"])
    assert scene.written() == ["evt_1", "evt_3"]


@pytest.mark.parametrize("way", ["pull", "json"])
def test_a_handler_sees_what_is_around_a_providers_list(scene, way):
    scene.start(way=way, provider="line")
    (scene.folder / "body").write_text('{"events": [{"type": "message"}],\n"destination": "100% Müller"}')
    scene.gateway.run("send", "stripe", "message", "--data", "body")
    eventually("the handler", lambda: "for 100% Müller 0" in scene.log.read_text())


def test_a_confirmed_step_goes_on_after_the_forwards_key_ttl(scene):
    scene.start('idempotent = true\nkey_ttl = "1h"')
    scene.script["evt_1"].append(500)
    scene.send("evt_1", do="keyless")
    eventually("the question", lambda: scene.gateway.items("held"))
    scene.in_gateway("update hookgate.attempts set started_at = now() - interval '2 hours'")
    scene.decide("confirm", "charge", "--result", "5")
    assert scene.written() == ["evt_1"]
