"""Handlers that depend on their provider: GitHub's names for several types, and replies to Slack and to commands."""

import hmac
import json
import time
from urllib.parse import urlencode
from uuid import uuid4

import pytest
from programs import eventually, request
from stack import SECRET, Stack
from web import Request, Response, serving


@pytest.mark.parametrize("way", ["forward", "pull", pytest.param("json", marks=pytest.mark.long)])
def test_a_name_in_events_selects_the_same_handler(stack: Stack, way: str) -> None:
    stack.start('events = ["pull_request"]', way, provider="github")
    stack.gateway.run("send", "stripe", "pull_request.opened")
    eventually("the handler's line", lambda: "reviewed pull_request.opened" in stack.log.read_text())


def test_slack_receives_a_reply_that_a_transaction_returned(stack: Stack) -> None:
    stack.start("respond = true", provider="slack")
    body = urlencode({"command": "/deploy", "text": "prod", "trigger_id": "1.1.a", "team_id": "T1"})

    def send_command() -> object:
        now = int(time.time())
        signature = hmac.digest(SECRET.encode(), f"v0:{now}:{body}".encode(), "sha256").hex()
        headers = {
            "content-type": "application/x-www-form-urlencoded",
            "x-slack-request-timestamp": str(now),
            "x-slack-signature": f"v0={signature}",
        }
        return json.loads(request(stack.gateway.ingest, "/in/stripe", headers, body))

    # On a busy machine, the first request is acknowledged without the reply. A resent one gets it.
    eventually("the reply", lambda: send_command() == {"text": "Deploying prod"})


def test_a_pull_worker_reports_a_reply_as_the_result(stack: Stack) -> None:
    job = {
        "job": "1",
        "attempt": 1,
        "idempotency_key": str(uuid4()),
        "headers": {"content-type": "application/json"},
        "hookgate_headers": {"hookgate-event": "/deploy"},
        "body": json.dumps({"text": "prod"}),
        "encoding": "utf-8",
    }
    claims = iter([{"until": "2100-01-01T00:00:00Z", "jobs": [job]}])
    reports = []

    def gateway(call: Request) -> Response:
        if call.path.endswith("/claim"):
            time.sleep(0.1)
            return Response(next(claims, {}))
        if call.path.endswith("/ack"):
            reports.append(json.loads(call.body))
        return Response({})

    stack.env |= {"MOUNT": "pull", "OPERATOR": f"http://{stack.enter_context(serving(gateway))}"}
    stack.start_app()
    [report] = eventually("the report", lambda: reports)
    assert report["result"] == {"text": "Deploying prod"}
