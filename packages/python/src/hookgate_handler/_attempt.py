"""The rules that keep one attempt's effects from happening twice. This module does no I/O."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, Literal
from uuid import uuid4

from ._crypto import derived, step_key
from ._guards import ESCAPED, Guards, Rule
from ._job import Job
from ._outcome import Permanent, Settled, Uncertain, after_commit

FAILED = (
    "writes have committed, and then the handler failed. No approval runs the code after cx.tx(). Check whether it "
    "took effect, and do it by hand if it is needed"
)


class Attempt:
    def __init__(self, job: Job, guards: Guards) -> None:
        self.job, self.guards = job, guards
        self.run = int(job.text("run") or 0)
        self.out_of_order = job.text("out-of-order") == "true"
        self.note = ""
        self._completion = derived("hookgate run 1", job.key, str(self.run)) if self.run else job.key
        self._steps = derived("hookgate steps 1", job.key)
        self._names: set[str] = set()
        self._failure: BaseException | None = None
        self._transaction: Literal["none", "open", "done"] = "none"
        self._unfinished = 0

    @contextmanager
    def handling(self) -> Iterator[None]:
        """A step or transaction that fails has an unknown effect, so its job fails even if the handler goes on."""
        try:
            yield
            self._check()
            if self._unfinished:
                raise RuntimeError("the handler ended before its step or transaction: `await` or `with` is missing")
        except (Exception, Settled, BaseExceptionGroup) as error:
            if isinstance(self._failure, Uncertain):
                raise self._failure from None
            if isinstance(self._failure, Settled):
                self.note = str(self._failure)
            elif self._transaction == "done":
                raise after_commit(error) from error
            else:
                raise

    def announce(self) -> None:
        """Notes a step or transaction that has to be `watched` before the handler ends."""
        self._unfinished += 1

    @contextmanager
    def watched(self, step: str | None = None) -> Iterator[None]:
        try:
            self._check()
            if self._transaction != "none":
                raise Permanent("a handler has one cx.tx(), and its steps come before that")
            if step is None:
                self._transaction = "open"
            elif step in self._names:
                raise Permanent(f'two steps are named "{step}": number those in a loop')
            else:
                self._names.add(step)
            if time.time() - float(self.job.text("received-at") or "inf") >= self.guards.keep:
                why = "this event is older than `keep_days`, so its guards may be gone. Check whether it took effect"
                self._ask_to_run("age", why)
            yield
        except (Exception, Settled) as error:
            self._failure = self._failure or error
            raise
        self._unfinished -= 1
        if step is None:
            self._transaction = "done"

    def begin_step(self, name: str, key_ttl: float) -> Rule[tuple[str, dict[str, Any]]]:
        """Returns the step's key and row. The call is to be made if that has an `attempt`."""
        key, own = step_key(self.job.key, name), {"attempt": str(uuid4()), "startedAt": int(time.time())}
        found = yield from self.guards.take(key, own)
        if "attempt" not in found:
            return key, found
        yield from self._check_order(writes=False)
        yield from self._list(name, is_listed=True)
        if found == own or abs(time.time() - found["startedAt"]) < key_ttl:
            return key, found
        decision = self._ask(
            found["attempt"],
            f'the step "{name}" began its call at {datetime.fromtimestamp(found["startedAt"], UTC)} with the '
            f"idempotency key {key}, and has no result. It may still be running: once it can't be, check whether it "
            "took effect",
        )
        step = {"result": decision["result"]} if decision["happened"] else own
        return key, (yield from self.guards.put(key, step))

    def end_step(self, name: str, key: str, result: object) -> Rule[Any]:
        try:
            found = yield from self.guards.take(key, {"result": result})
        except TypeError as error:
            raise Permanent(f'the step "{name}" must return what JSON can hold, such as an id: {error}') from error
        return (yield from self.guards.put(key, {"result": result})) if "attempt" in found else found

    def begin_tx(self) -> Rule[dict[str, object]]:
        """Returns the row for `end_tx`. If it is committed while open, the handler has ended the transaction itself."""
        own = {"attempt": str(uuid4()), "open": True}
        if (found := (yield from self.guards.take(self._completion, own))) != own:
            if found is not True and found.get("failed"):
                self._ask(found["attempt"], FAILED)
            why = f"{ESCAPED}. Check whether all of its writes took effect"
            if found is True or not found["open"] or self._ask(found["attempt"], why)["happened"]:
                raise Settled("skipped from cx.tx() on: its writes have committed before")
            yield from self.guards.put(self._completion, own)
        yield from self._check_order(writes=True)
        return own

    def end_tx(self, row: dict[str, object]) -> Rule[None]:
        self._check()
        if self._unfinished > 1:
            raise RuntimeError("a step has not ended before cx.tx(): await it, and set time limits within its call")
        if not (yield from self.guards.close(self._completion, row)):
            raise Permanent(ESCAPED)

    def after_death(self) -> Iterator[Rule[None]]:
        """A replay would skip the transaction, and take the job for done."""

        def note() -> Rule[None]:
            if (yield from self.guards.read(self._completion)) is True:
                yield from self.guards.put(self._completion, {"attempt": str(uuid4()), "open": False, "failed": True})

        if self._transaction != "none":
            yield note()

    def after_success(self) -> Iterator[Rule[None]]:
        """Asks about what an earlier attempt left open, and this one has passed by. Each rule commits by itself."""
        names: list[str] = []

        def read() -> Rule[None]:
            row = (yield from self.guards.read(self._completion)) if self._transaction == "none" else None
            if isinstance(row, dict) and row.get("failed"):
                self._ask(row["attempt"], FAILED)
            names.extend((yield from self.guards.read(self._steps)) or [])

        if self.job.text("attempt") != "1":
            yield read()
            yield from map(self._check_left_open, names)

    def _check_left_open(self, name: str) -> Rule[None]:
        key = step_key(self.job.key, name)
        step = yield from self.guards.read(key)
        if not step or "attempt" not in step:
            return
        decision = self._ask(
            derived("hookgate question 1", self.job.key, str(self.run), step["attempt"]),
            f'the step "{name}" with the idempotency key {key} has no result, and the handler no longer gets there, so '
            "no approval makes that call. Check whether it took effect, and make it by hand if it is needed",
        )
        if decision["happened"]:
            yield from self.guards.put(key, {"result": decision["result"]})
        yield from self._list(name, is_listed=False)

    def _list(self, name: str, *, is_listed: bool) -> Rule[None]:
        """Keeps the names of the steps that the job has begun."""
        names = yield from self.guards.take(self._steps, [name])
        if (name in names) != is_listed:
            yield from self.guards.put(self._steps, [*names, name] if is_listed else [n for n in names if n != name])

    def _check_order(self, *, writes: bool) -> Rule[None]:
        lane, sequence = self.job.text("lane-id"), self.job.text("sequence")
        if not lane or not sequence:
            return
        is_latest = self.job.text("order") == "latest"
        version = self.job.text("version") or None if is_latest else None
        own = {"version": version, "sequence": sequence, "run": self.run, "sentAt": self.job.sent_at}
        last = yield from self.guards.take(lane, own) if writes else self.guards.read(lane)
        if is_latest and self.out_of_order and (not last or (last["run"], last["sequence"]) == (self.run, sequence)):
            why = "the gateway may have run a newer event of this key"
            self._ask_to_run("first", f"{why}. Check whether the newest state took effect")
        if not last or (version, sequence) == (last["version"], last["sequence"]):
            return
        by_version = int(version) - int(last["version"]) if version and last["version"] else 0
        if (by_version or int(sequence) - int(last["sequence"])) < 0:
            is_expected = self.out_of_order or self.run > 0
            # The gateway has probably given this attempt up. If it has not, its retry passes.
            if not is_expected and self.job.sent_at <= last["sentAt"]:
                raise RuntimeError("a newer event of the key has overtaken this attempt")
            self.out_of_order = True
            if not is_latest:
                return
            if is_expected:
                raise Settled("skipped: a newer event of the key has been written")
            self._ask_to_run(
                last["sequence"],
                "the gateway takes this event for the newest of its key, but the application has written one with a "
                "higher version or sequence, as after a restore or a change of `version`. Check whether the "
                "newest state took effect",
            )
        elif self.run > 0 and version and version == last["version"]:
            # The gateway may have skipped it as the older of the two, although it came later.
            why = "this replay would overwrite another event of the same version"
            self._ask_to_run(last["sequence"], f"{why}. Check whether the newest state took effect")
        if writes:
            yield from self.guards.put(lane, own)

    def _check(self) -> None:
        if self._failure:
            raise self._failure

    def _ask(self, question: str, message: str) -> Any:
        """Returns a person's answer, or holds the job until there is one."""
        if decision := json.loads(self.job.headers.get("hookgate-decisions", "{}")).get(question):
            return decision
        raise Uncertain(question, message)

    def _ask_to_run(self, about: str, message: str) -> None:
        if self._ask(derived("hookgate question 1", self.job.key, str(self.run), about), message)["happened"]:
            raise Settled("skipped: a person has confirmed it")
