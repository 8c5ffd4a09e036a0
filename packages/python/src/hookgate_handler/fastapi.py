"""Mounts a receiver in FastAPI."""

from typing import Any

from anyio import from_thread, to_thread
from fastapi import APIRouter, Request, Response

from ._receiver import AsyncReceiver, Receiver


def router(hooks: Receiver[Any] | AsyncReceiver[Any], path: str) -> APIRouter:
    """For `app.include_router`."""

    async def receive(request: Request) -> Response:
        if isinstance(hooks, AsyncReceiver):
            return Response(*await hooks.receive(request.headers, request.body))
        answer = await to_thread.run_sync(hooks.receive, request.headers, lambda: from_thread.run(request.body))
        return Response(*answer)

    routes = APIRouter(include_in_schema=False)
    routes.post(path)(receive)
    return routes
