"""`hookgate listen` in front of an application that uses a handler package."""

import pytest
from programs import eventually, running
from stack import CONFIGURATION, HOOKGATE, SECRET

TOKEN = "the-token-of-this-laptop"
PULL = """
order = "lane"
timeout = "3s"
attempts = 1000

[worker]
heartbeat = "500ms"
lease = "3s"

[[operator.token]]
name = "laptop"
role = "work"
secret = { env = "HOOKGATE_TOKEN" }
"""


def start(scene, options=""):
    """Starts a gateway with the pull handler `app`, and the application as a web server."""
    text = CONFIGURATION.format(handler="[[pull]]", options=options, provider="stripe")
    scene.gateway.configure(text, APP_SECRET=SECRET, HOOKGATE_TOKEN=TOKEN)
    scene.gateway.start(probe="/readyz")
    scene.start_app()


def arguments(scene, *words):
    return ["listen", *words, "--to", f"http://{scene.address}/hooks", "--secret-env", "APP_SECRET"]


def listen(scene, *words):
    command = [HOOKGATE, *arguments(scene, *words)]
    return scene.enter_context(running(command, scene.folder, scene.gateway.env, scene.log))


def test_copies_run_the_handler_and_a_failure_is_explained(scene):
    start(scene)
    scene.send("evt_1")
    scene.script["evt_1"].append(402)
    assert "declined" in scene.gateway.run(*arguments(scene, "--id", "evt_1"), codes=[1])
    scene.gateway.run(*arguments(scene, "--id", "evt_1"))

    scene.send("evt_2")
    listen(scene, "--source", "stripe", "--since", "10m")
    written = "select event from credits order by n"
    eventually("the second event", lambda: "evt_2" in scene.sql(written))
    assert scene.sql(written) == ["evt_1", "evt_2"]


def test_a_pulled_job_ends_as_the_application_says(scene):
    start(scene)
    scene.script["evt_declined"].append(402)
    scene.script["evt_later"].append(429)
    scene.script["evt_unsure"].append(500)
    scene.send("evt_declined")
    scene.send("evt_later")
    scene.send("evt_unsure", do="keyless")
    scene.send("evt_other", type="other")
    listen(scene, "--pull", "app")

    scene.decide("approve", "charge")
    assert sorted(scene.written()) == ["evt_later", "evt_unsure"]
    outcomes = set(scene.in_gateway("select outcome from hookgate.attempts"))
    assert outcomes >= {"permanent", "snoozed", "held", "unhandled", "ok"}
    assert len(scene.gateway.items("dead")) == 1


@pytest.mark.long
def test_ordered_events_are_written_once_and_in_order_through_kills(scene):
    count, objects, kills = 500, 5, 10
    start(scene, PULL)
    events = [f"evt_{n}" for n in range(count)]
    listening = listen(scene, "--pull", "app")

    for turn in range(kills):
        numbers = range(turn * count // kills, (turn + 1) * count // kills)
        victim = listening if turn % 2 else scene.app
        # The bank kills in the middle of one call, while the other lanes are anywhere.
        scene.script[events[numbers[len(numbers) // 2]]].append(victim.kill)
        for n in numbers:
            scene.send(events[n], f"in_{n % objects}")
        victim.wait(120)
        if victim is listening:
            listening = listen(scene, "--pull", "app")
        else:
            scene.start_app()

    eventually("all jobs to end", lambda: scene.in_gateway("select count(*) from hookgate.jobs") == ["0"], 180)
    for lane in range(objects):
        assert scene.sql(f"select event from credits where object = 'in_{lane}' order by n") == events[lane::objects]
    assert all(len(set(keys)) == 1 for keys in scene.calls.values())
    assert "lost" in scene.in_gateway("select distinct outcome from hookgate.attempts")
    assert "Nothing needs attention" in scene.gateway.run("status")

    listening.terminate()
    assert listening.wait(60) == 0
