"""The gateway and the packages agree on unhandled events, failure details and discarded steps."""

import json
import time
from typing import Any
from uuid import uuid4

import pytest
from programs import eventually
from stack import Stack
from web import Request, Response, serving

ORDER_THEN_MAIL = [{"tx": "order"}, {"step": "mail"}]


@pytest.mark.parametrize("way", ["forward", "pull", pytest.param("json", marks=pytest.mark.long)])
def test_an_operator_sees_each_outcome_and_can_discard_a_step(stack: Stack, way: str) -> None:
    stack.start("attempts = 2", way)
    gateway = stack.gateway
    stack.send("evt_unhandled", type="other")
    gateway.drain()
    stack.send("evt_bug", type="plan", plan=[*ORDER_THEN_MAIL, {"tx": "receipt", "inside": [{"fail": "no customer"}]}])
    gateway.drain()

    unhandled = gateway.api("deliveries?state=unhandled")["items"]
    assert [delivery["provider_id"] for delivery in unhandled] == ["evt_unhandled"]

    attempt = json.loads(gateway.run("deliveries", "show", "evt_bug", "--json"))["attempts"][0]
    assert attempt["error"] == "TypeError: no customer"
    assert attempt["output"].startswith("Failed step: receipt\nFinished steps: order, mail\n")
    assert "apps/plans." in attempt["output"]

    # The second replay uses the result that the first one has stored.
    [key] = stack.calls["evt_bug"]
    for options in (["--discard-step", "mail"], []):
        gateway.run("replay", "evt_bug", *options)
        assert stack.written() == ["evt_bug"]
        assert stack.calls["evt_bug"] == [key, key]


def pull_job(event_type: str) -> dict[str, object]:
    """A job of a gateway that sends no `hookgate-protocol`."""
    return {
        "job": event_type,
        "attempt": 1,
        "idempotency_key": str(uuid4()),
        "headers": {"content-type": "application/json"},
        "hookgate_headers": {"hookgate-event": event_type},
        "body": json.dumps({"plan": [{"fail": "no customer"}]}),
        "encoding": "utf-8",
    }


def test_a_worker_sends_no_field_that_an_older_gateway_rejects(stack: Stack) -> None:
    claims = iter([{"until": "2100-01-01T00:00:00Z", "jobs": [pull_job("other"), pull_job("plan")]}])
    reports: dict[str, dict[str, Any]] = {}

    def older_gateway(request: Request) -> Response:
        action = request.path.rpartition("/")[2]
        if action == "claim":
            time.sleep(0.1)
            return Response(next(claims, {}))
        reports[action] = json.loads(request.body)
        return Response({})

    stack.env |= {"MOUNT": "pull", "OPERATOR": f"http://{stack.enter_context(serving(older_gateway))}"}
    stack.start_app()
    eventually("both reports", lambda: "nack" in reports)

    assert reports["ack"].keys() == {"claim", "job"}
    assert reports["nack"].keys() <= {"claim", "job", "reason", "permanent", "later", "question", "may_have_acted"}
    assert reports["nack"]["reason"].startswith("TypeError: no customer")
