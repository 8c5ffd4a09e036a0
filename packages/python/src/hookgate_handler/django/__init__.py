"""A store and a view for Django. With this module in INSTALLED_APPS, `migrate` makes the table."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from django.db import DEFAULT_DB_ALIAS, close_old_connections, connections, transaction
from django.http import HttpRequest, HttpResponse
from django.views.decorators.csrf import csrf_exempt

from .._guards import NO_TRANSACTION, Rows
from .._outcome import after_commit
from .._receiver import Receiver


class DjangoStore:
    """Django's transactions are synchronous and have no object, so `tx` is None."""

    def __init__(self, using: str = DEFAULT_DB_ALIAS) -> None:
        self._using, self.dialect = using, connections[using].vendor

    @contextmanager
    def transaction(self) -> Iterator[None]:
        committed: list[bool] = []
        try:
            with transaction.atomic(self._using, durable=True):
                transaction.on_commit(lambda: committed.append(True), self._using)
                yield
        except Exception as error:
            if committed:
                raise after_commit(error) from error
            raise

    def between_jobs(self) -> None:
        """A pull worker has no requests, between which Django would replace a broken connection."""
        close_old_connections()

    def query(self, tx: None, statement: str, values: list[str]) -> Rows:
        if not connections[self._using].in_atomic_block:
            raise RuntimeError(NO_TRANSACTION)
        with connections[self._using].cursor() as cursor:
            cursor.execute(statement, values)
            return list(cursor.fetchall())


def view(hooks: Receiver[Any]) -> Callable[[HttpRequest], HttpResponse]:
    """For `urlpatterns`."""

    @csrf_exempt
    def receive(request: HttpRequest) -> HttpResponse:
        body, status, headers = hooks.receive(request.headers, request.read)
        return HttpResponse(body, status=status, headers=headers)

    # A step's start must commit before its call, also under ATOMIC_REQUESTS.
    for alias in connections:
        receive = transaction.non_atomic_requests(alias)(receive)
    return receive
