"""Sends a job's attempts straight to the application, so that a test decides what each one contains."""

import base64
import contextlib
import hmac
import http.client
import json
import time
from typing import Any, NamedTuple
from uuid import uuid4

from stack import SECRET, Stack


class Reply(NamedTuple):
    outcome: str
    """`done`, `failed`, or the value of `hookgate-outcome`."""
    text: str
    headers: http.client.HTTPMessage


def sign(text: str) -> str:
    return "v1," + base64.b64encode(hmac.digest(base64.b64decode(SECRET[6:]), text.encode(), "sha256")).decode()


def post(stack: Stack, key: str, content: object, **facts: object) -> Reply:
    """Each of `facts` becomes a `hookgate-` header."""
    body, now = json.dumps(content), int(time.time())
    headers = {f"hookgate-{name.replace('_', '-')}": str(value) for name, value in facts.items()}
    headers["webhook-signature"] = sign(f"{key}.{now}.{body}")
    lines = "".join(f"{name}:{value}\n" for name, value in sorted(headers.items()))
    headers |= {"hookgate-signature": sign(f"hookgate.{now}.{lines}"), "webhook-id": key, "webhook-timestamp": str(now)}

    with contextlib.closing(http.client.HTTPConnection(stack.address, timeout=25)) as connection:
        connection.request("POST", "/hooks", body, headers)
        response = connection.getresponse()
        outcome = response.headers["hookgate-outcome"] or {200: "done", 500: "failed"}[response.status]
        return Reply(outcome, response.read().decode(), response.headers)


class Job:
    def __init__(self, stack: Stack, **facts: object) -> None:
        self.stack, self.facts, self.key = stack, facts, str(uuid4())
        self.calls, self.script = stack.calls[self.key], stack.script[self.key]
        self._attempts = 0
        self._decisions: dict[str, object] = {}

    def attempt(self, *plan: object, **facts: object) -> Reply:
        self._attempts += 1
        defaults = {"event": "plan", "attempt": self._attempts, "decisions": json.dumps(self._decisions)}
        event = {"id": self.key, "plan": plan, "data": {"object": {"id": self.key}}}
        return post(self.stack, self.key, event, **(defaults | self.facts | facts))

    def decide(self, reply: Reply, about: str, *, happened: bool) -> None:
        assert reply.outcome == "uncertain" and about in reply.text, reply
        self._decisions[reply.headers["hookgate-question"]] = {"happened": happened, "result": None}

    def rows(self, column: str = "charge") -> list[Any]:
        return self.stack.sql(f"select {column} from credits where event = '{self.key}' order by n")
