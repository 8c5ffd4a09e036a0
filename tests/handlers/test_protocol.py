"""The packages together with the gateway's other features."""

import threading
import time

import pytest
from programs import Failure, eventually


@pytest.mark.parametrize(("way", "order"), [("forward", "none"), ("pull", "none"), ("json", "lane"), ("ndjson", "none")])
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
    assert "snoozed" in scene.in_gateway("select outcome from hookgate.attempts")

    for times in (2, 3):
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
    scene.send("evt_2", "a", created=2)
    assert scene.written() == ["evt_2"]
    release.set()
    eventually("the late attempt to end", lambda: "overtaken" in scene.log.read_text())
    for event in ("evt_1", "evt_2"):
        scene.gateway.run("replay", event, "--force")
    assert scene.written() == ["evt_2", "evt_2"]

    # As after a restore of the gateway's database.
    scene.in_gateway("delete from hookgate.lanes")
    scene.send("evt_0", "a", created=1)
    scene.decide("confirm", "higher version")
    assert scene.written() == ["evt_2", "evt_2"]


def test_an_event_that_has_outlived_its_guards_waits(scene):
    scene.start()
    scene.gateway.api("pause", {"all": True})
    scene.send("evt_1")
    scene.in_gateway("update hookgate.deliveries set received_at = now() - interval '101 days'")
    scene.gateway.api("resume", {"all": True})
    scene.decide("approve", "guards may be gone")
    assert scene.written() == ["evt_1"]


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
