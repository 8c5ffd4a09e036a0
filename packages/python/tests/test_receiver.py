"""What needs no server. tests/system/handlers has the rest, for both languages."""

import asyncio
import json
from pathlib import Path

import pytest
import sqlalchemy as sa
from hookgate_handler import AsyncReceiver, EventObject, Permanent, Receiver
from hookgate_handler._crypto import derived, step_key
from hookgate_handler.sqlalchemy import AsyncSQLAlchemyStore, guards_table
from pydantic import BaseModel
from sqlalchemy.ext.asyncio import create_async_engine

VECTORS = json.loads((Path(__file__).parents[2] / "vectors.json").read_bytes())
FORM = "application/x-www-form-urlencoded"


class Invoice(BaseModel):
    cents: int


def test_keys_are_those_of_rust():
    assert [step_key(it["job"], it["name"]) for it in VECTORS["steps"]] == [it["key"] for it in VECTORS["steps"]]
    for once in VECTORS["once"]:
        assert derived("hookgate once 1", once["scope"], once["id"]) == once["key"]


@pytest.mark.parametrize("vector", VECTORS["requests"])
def test_a_request_passes_only_as_it_was_signed(vector, monkeypatch):
    hooks = Receiver(secret=["whsec_" + "A" * 32, None, VECTORS["secret"]])
    hooks.on("*")(lambda event, cx: None)
    headers, read = vector["headers"], vector["body"].encode
    monkeypatch.setattr("time.time", lambda: int(headers["webhook-timestamp"]))
    assert hooks.receive(headers, read).status == 200
    assert hooks.receive(headers, lambda: read() + b" ").status == 401
    for name in [*headers, "hookgate-ambiguous"]:
        for value in {"1790000001", ""} - {headers.get(name, "")}:
            assert hooks.receive(headers | {name: value}, read).status == 401, name
    monkeypatch.setattr("time.time", lambda: int(headers["webhook-timestamp"]) + 301)
    assert hooks.receive(headers, read).status == 401


def test_a_handler_gets_the_object_if_there_is_one() -> None:
    hooks, got = Receiver(), []
    hooks.on("*")(lambda event, cx: got.append(cx.object))
    headers = {"hookgate-object-type": "coupon", "hookgate-object-id": "a%20b", "hookgate-object-account": "acct_1"}
    hooks.test("a.b", {}, headers=headers)
    hooks.test("a.b", {})
    assert got == [EventObject("coupon", "a b", "acct_1"), None]


def test_a_handler_can_tell_whether_the_object_was_fetched() -> None:
    hooks, got = Receiver(), []
    hooks.on("*")(lambda event, cx: got.append(cx.object_fetched))
    hooks.test("a.b", {}, headers={"hookgate-object-fetched": "true"})
    hooks.test("a.b", {})
    assert got == [True, False]


def test_an_event_goes_to_its_closest_handler():
    hooks, got = Receiver(), []
    for pattern in ["*", "a.b", "a.*"]:
        hooks.on(pattern)(lambda event, cx, pattern=pattern: got.append(pattern))
    for kind in ["a.b", "a.c", "ab"]:
        hooks.test(kind, {})
    assert got == ["a.b", "a.*", "*"]


def test_a_handler_gets_its_model():
    hooks, got = Receiver(), []

    @hooks.on("paid")
    def paid(event: "Invoice", cx):
        got.append(event)

    hooks.test("paid", {"cents": 5})
    assert got == [Invoice(cents=5)]
    with pytest.raises(Permanent, match="cents"):
        hooks.test("paid", {})


@pytest.mark.parametrize(
    ("kind", "body", "event"),
    [
        ("application/json", b"\xef\xbb\xbf[9007199254740993]", [9007199254740993]),
        (f"{FORM}; charset=ISO-8859-1", b"a=M%FCller&b=1+2&b=", {"a": "Müller", "b": ["1 2", ""]}),
        (FORM, b"payload=%7B%22a%22:1%7D", {"a": 1}),
        ("text/xml", b"<a/>", b"<a/>"),
    ],
)
def test_a_body_keeps_its_values(kind, body, event):
    hooks, got = Receiver(), []
    hooks.on("*")(lambda event, cx: got.append(event))
    hooks.test("a", body, headers={"content-type": kind})
    assert got == [event]


def test_a_question_cancels_no_other_call(tmp_path):
    guards_table(sa.MetaData()).create(sa.create_engine(f"sqlite:///{tmp_path}/db"))
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/db", poolclass=sa.NullPool)
    hooks, ended = AsyncReceiver(store=AsyncSQLAlchemyStore(engine)), []

    async def call(name):
        assert name != "open"
        await asyncio.sleep(0.5)
        ended.append(name)

    @hooks.on("*")
    async def handle(names, cx):
        async with asyncio.TaskGroup() as group:
            for name in names:
                group.create_task(cx.step(name, lambda _, name=name: call(name), key_ttl=0))

    for names, error in [(["open"], "TaskGroup"), (["other", "open"], "has no result")]:
        with pytest.raises(Exception, match=error):
            asyncio.run(hooks.test("a", names, id="1"))
    assert ended == ["other"]
