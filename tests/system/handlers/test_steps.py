"""The rules for steps and transactions, which both languages share. apps/plans.mjs describes the plans."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from uuid import uuid4

import pytest
from attempts import Job, post
from hookgate_handler._crypto import derived, step_key
from programs import eventually
from stack import Stack

pytestmark = pytest.mark.each_store

ORDER, MAIL, SENT, BUG = {"tx": "order"}, {"step": "mail"}, {"tx": "sent"}, {"fail": "a bug"}
DEPLOYED = "plan.deployed"


@pytest.fixture(scope="module")
def app(server: Path, variant: str, request: pytest.FixtureRequest) -> Iterator[Stack]:
    with Stack(server, variant, request.getfixturevalue("mariadb") if "mariadb" in variant else None) as stack:
        stack.start_app()
        yield stack


@pytest.fixture
def job(app: Stack) -> Job:
    return Job(app)


def test_a_retry_gets_each_result_and_continues(job: Job) -> None:
    plan = [ORDER, {"tx": "items"}, MAIL, SENT]
    for length in range(1, 5):
        assert job.attempt(*plan[:length], BUG).outcome == "failed"
    assert job.attempt(*plan).outcome == "done"
    assert job.rows() == ["", job.rows("object")[0], *job.calls]

    for _ in range(2):
        assert job.attempt(*plan, run=7).outcome == "done"
        assert (len(job.rows()), len(job.calls)) == (6, 1)


def test_branches_run_together_but_no_step_runs_inside_a_transaction(app: Stack, job: Job) -> None:
    slow, quick = [ORDER | {"sleep": 0.2}], [MAIL, {"step": "crm"}, SENT]
    assert job.attempt({"together": [slow, quick]}).outcome == "done"
    assert (len(job.rows()), len(job.calls)) == (2, 2)

    for inner in (MAIL, SENT):
        job = Job(app)
        reply = job.attempt(ORDER | {"inside": [inner]})
        assert (reply.outcome, job.rows(), job.calls) == ("permanent", [], [])
        assert "inside a transaction" in reply.text


@pytest.mark.parametrize("kind", ["step", "tx"])
@pytest.mark.parametrize("is_rename", [True, False])
def test_a_step_that_may_be_renamed_is_held_before_it_runs(job: Job, kind: str, is_rename: bool) -> None:
    def results() -> list[str]:
        return job.calls if kind == "step" else job.rows("object")

    job.attempt({kind: "old"}, BUG)
    plan = [{kind: "new"}, SENT]
    job.decide(job.attempt(*plan, event=DEPLOYED), '"old"', happened=is_rename)
    assert len(results()) == 1

    assert job.attempt(*plan, event=DEPLOYED).outcome == "done"
    assert job.rows()[-1] == results()[0 if is_rename else 1]


@pytest.mark.parametrize("kind", ["step", "tx"])
def test_an_insertion_that_was_confirmed_as_a_rename_is_held_again(job: Job, kind: str) -> None:
    job.attempt({kind: "old"}, BUG)
    plan = [{kind: "new"}, {kind: "old"}]
    job.decide(job.attempt(*plan, event=DEPLOYED), "under a new name?", happened=True)
    assert job.attempt(*plan, event=DEPLOYED).outcome == "uncertain"
    job.decide(job.attempt(*plan, event=DEPLOYED), '"new" never ran', happened=True)
    assert job.attempt(*plan, event=DEPLOYED).outcome == "done"


@pytest.mark.parametrize("kind", ["step", "tx"])
def test_an_unchanged_handler_may_skip_its_finished_steps(job: Job, kind: str) -> None:
    job.attempt({kind: "pay-a"}, BUG)
    job.attempt({kind: "pay-b"}, BUG)
    assert job.attempt({kind: "pay-c"}).outcome == "done"
    assert len(job.calls if kind == "step" else job.rows()) == 3


def test_an_unchanged_handler_is_held_if_it_skips_a_call_without_a_result(job: Job) -> None:
    job.script.append(500)
    job.attempt({"step": "pay-a"})
    job.decide(job.attempt({"step": "pay-b"}), "has no result", happened=True)
    assert job.attempt({"step": "pay-b"}).outcome == "done"


def test_harmless_changes_of_path_need_no_review(app: Stack) -> None:
    a, b, c = ({"step": f"pay-{seller}"} for seller in "abc")
    outer = b | {"inside": [a]}
    for first, second, event in [([a], [b, c, a], "plan"), ([a, b, c], [], DEPLOYED), ([outer], [outer, c], DEPLOYED)]:
        job = Job(app)
        job.attempt(*first, BUG)
        assert (job.attempt(*second, event=event).outcome, len(job.calls)) == ("done", 3)


def test_equal_names_get_the_advice_to_use_ids(job: Job) -> None:
    assert "item's id" in job.attempt(MAIL, MAIL).text


@pytest.mark.parametrize(("order", "rows", "calls"), [("latest", 1, 0), ("lane", 2, 1)])
def test_a_newer_event_overtakes_a_half_finished_one(app: Stack, order: str, rows: int, calls: int) -> None:
    lane = uuid4()
    older, newer = (Job(app, order=order, lane_id=lane, sequence=n, version=n) for n in (1, 2))
    older.attempt(ORDER, BUG)
    assert newer.attempt(ORDER, MAIL, SENT, out_of_order="true").outcome == "done"
    assert older.attempt(ORDER, MAIL, SENT, out_of_order="true").outcome == "done"
    assert (len(older.rows()), len(older.calls), len(newer.rows())) == (rows, calls, 2)


def test_an_overtaken_event_is_held_if_its_call_has_no_result(app: Stack) -> None:
    lane = uuid4()
    older, newer = (Job(app, order="latest", lane_id=lane, sequence=n, version=n) for n in (1, 2))
    older.script.append(500)
    older.attempt(ORDER, MAIL)
    newer.attempt(ORDER)
    older.decide(older.attempt(ORDER, MAIL, out_of_order="true"), "has no result", happened=True)
    assert (older.attempt(ORDER, MAIL, out_of_order="true").outcome, len(older.calls)) == ("done", 1)


def test_a_replay_that_ties_with_the_written_event_is_held(app: Stack) -> None:
    facts = {"order": "latest", "lane_id": uuid4(), "version": 5}
    Job(app, sequence=1, **facts).attempt(ORDER)
    replay = Job(app, sequence=2, run=7, **facts)
    replay.decide(replay.attempt(ORDER), "same version", happened=True)
    assert (replay.attempt(ORDER).outcome, replay.rows()) == ("done", [])


def test_each_discard_repeats_a_call_once_and_no_transaction(job: Job) -> None:
    job.attempt(ORDER, MAIL, BUG)
    for token, calls in [("1", 2), ("1", 2), ("2", 3)]:
        job.attempt(ORDER, MAIL, BUG, discarded_steps=json.dumps({"mail": token, "order": token}))
        assert (job.calls, len(job.rows())) == ([step_key(job.key, "mail")] * calls, 1)


def test_a_returned_error_is_retried_if_the_handler_throws(app: Stack, job: Job) -> None:
    if app.mount != "express":
        pytest.skip("Python's SDKs raise their errors")
    job.script.append(500)
    assert [job.attempt(event="returned.error").outcome for _ in range(3)] == ["failed", "done", "done"]
    assert job.calls == [step_key(job.key, "mail")] * 2


def test_later_clears_only_its_own_call(app: Stack, job: Job) -> None:
    job.script.append(429)
    assert [job.attempt(MAIL | {"ttl": 0}).outcome for _ in range(2)] == ["later", "done"]

    job = Job(app)
    job.script += [500, 429]
    assert [job.attempt(MAIL | {"ttl": ttl}).outcome for ttl in (99, 99, 0)] == ["failed", "later", "uncertain"]


def test_a_failure_names_its_cause_steps_and_line(app: Stack, job: Job) -> None:
    reply = job.attempt(ORDER, MAIL, SENT | {"inside": [BUG]}, delivery_id="dlv_17")
    assert reply.headers["hookgate-failure"] == "handler"
    assert reply.text.splitlines()[:3] == ["TypeError: a bug", "Failed step: sent", "Finished steps: order, mail"]
    assert "plans." in reply.text.partition("Stack:\n")[2].splitlines()[0]
    assert "(delivery dlv_17," in app.log.read_text()
    assert "reported dlv_17 sent" in app.log.read_text()

    from_library = Job(app).attempt(ORDER | {"sql": "delete from nowhere"}).text
    assert "nowhere" in from_library.splitlines()[0]
    assert "follow (" in from_library


def test_unhandled_jobs_are_reported_unless_they_are_half_finished(app: Stack, job: Job) -> None:
    assert job.attempt(event="other").headers["hookgate-unhandled"] == "1"
    job.attempt(ORDER, BUG)
    assert job.attempt(event="other").outcome == "failed"

    types = ["plan", "other", "plan", "plan", "other"]
    items = [{"key": str(uuid4()), "headers": {"hookgate-event": kind}, "body": {"plan": []}} for kind in types]
    assert post(app, job.key, items, batch=5, envelope="true").headers["hookgate-unhandled"] == "12"


def test_a_caught_statement_error_is_explained(app: Stack, job: Job) -> None:
    if app.dialect != "postgresql":
        pytest.skip("only Postgres aborts the transaction")
    reply = job.attempt(ORDER | {"catch": "select 1 / 0"})
    assert "savepoint" in reply.text.splitlines()[0]
    assert (reply.outcome, job.rows()) == ("failed", [])


def test_a_transaction_does_not_commit_after_the_deadline(job: Job) -> None:
    reply = job.attempt(ORDER | {"sleep": 0.5}, timeout_ms=300)
    assert "`timeout`" in reply.text
    assert (reply.outcome, job.rows()) == ("failed", [])
    assert (job.attempt(ORDER, timeout_ms=20_000).outcome, len(job.rows())) == ("done", 1)


def test_a_blocked_transaction_ends_at_the_deadline(app: Stack, job: Job) -> None:
    if app.dialect != "postgresql":
        pytest.skip("only Postgres has timeouts per transaction")
    assert job.attempt(ORDER | {"sql": "select pg_sleep(60)"}, timeout_ms=300).outcome == "failed"

    idle = "select 1 from pg_stat_activity where datname = current_database() and state = 'idle in transaction'"
    with ThreadPoolExecutor() as threads:
        threads.submit(job.attempt, ORDER | {"sleep": 6}, timeout_ms=2000)
        eventually("the transaction", lambda: app.sql(idle))
        eventually("its end", lambda: not app.sql(idle), seconds=3)
    assert (job.attempt(ORDER).outcome, len(job.rows())) == ("done", 1)


def test_rows_of_the_first_format_keep_their_meaning(app: Stack) -> None:
    def job_with(step: object, transaction: object = None) -> Job:
        job = Job(app, event="invoice.paid", attempt=2)
        rows = {derived("hookgate steps 1", job.key): ["charge"], step_key(job.key, "charge"): step}
        for key, value in (rows | ({job.key: transaction} if transaction else {})).items():
            app.sql(f"insert into hookgate_guards values ('{key}', '{json.dumps(value)}', {int(time.time()) + 999})")
        return job

    charged, attempt = {"result": "ch_1"}, {"attempt": str(uuid4())}
    job = job_with(charged)
    assert (job.attempt().outcome, job.rows(), job.calls) == ("done", ["ch_1"], [])
    job = job_with(attempt | {"startedAt": int(time.time())})
    assert (job.attempt().outcome, job.calls) == ("done", [step_key(job.key, "charge")])

    for rows in [
        [attempt | {"startedAt": 5}],
        [charged, attempt | {"open": True}],
        [charged, attempt | {"open": False, "failed": True}],
    ]:
        assert job_with(*rows).attempt().outcome == "uncertain"

    for committed in (True, attempt | {"open": False}):
        job = job_with(charged, committed)
        assert job.attempt().outcome == "done"
        # A deploy gives the transaction a name.
        job.decide(job.attempt(ORDER, event="plan"), "unnamed transaction", happened=True)
        assert (job.attempt(ORDER, event="plan").outcome, job.rows(), job.calls) == ("done", [], [])
