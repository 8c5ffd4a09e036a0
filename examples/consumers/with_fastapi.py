"""Receives hookgate's messages with FastAPI, and processes each once. Its tables are in schema.sql.

Set DATABASE_URL to a Postgres URL.
Set WEBHOOK_SECRET to the `secret` of the [[forward]] that posts to http://127.0.0.1:8000/messages.
Run it with `uvicorn with_fastapi:app`.
"""

import os

from fastapi import FastAPI
from hookgate_handler import AsyncContext, AsyncReceiver
from hookgate_handler.fastapi import router
from hookgate_handler.psycopg import AsyncPsycopgStore
from psycopg import AsyncConnection
from psycopg_pool import AsyncConnectionPool
from pydantic import BaseModel

pool = AsyncConnectionPool(os.environ["DATABASE_URL"], open=False)
hooks = AsyncReceiver(secret=os.environ["WEBHOOK_SECRET"], store=AsyncPsycopgStore(pool))


class OrderPaid(BaseModel):
    order: str


@hooks.on("order.paid")
async def ship(message: OrderPaid, cx: AsyncContext[AsyncConnection]) -> None:
    async with cx.tx() as tx:
        await tx.execute("insert into shipment (order_id) values (%s)", [message.order])


app = FastAPI()
app.include_router(router(hooks, "/messages"))
