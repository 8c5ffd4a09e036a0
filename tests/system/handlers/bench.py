"""Measures how many requests an application handles with `cx.tx`, beside the same insert in a plain transaction.

They are signed beforehand and sent without a gateway, whose work would hide the difference. No speed fails it.
After `run install`: HOOKGATE_BINARY=FILE .venv/bin/python bench.py
"""

import asyncio
import base64
import hmac
import json
import statistics
import time
import uuid

from stack import HOOKGATE, SECRET, Stack

# isort: split
from gateway import postgres

EVENTS, ROUNDS, AT_ONCE = 1500, 5, 10


def signed(kind):
    def sign(text):
        return "v1," + base64.b64encode(hmac.digest(base64.b64decode(SECRET[6:]), text.encode(), "sha256")).decode()

    key, now = str(uuid.uuid4()), int(time.time())
    body = json.dumps({"id": key, "data": {"object": {"id": key, "description": "x" * 2000}}})
    lines = f"hookgate-attempt:1\nhookgate-event:{kind}\nwebhook-signature:{sign(f'{key}.{now}.{body}')}\n"
    lines += f"hookgate-signature:{sign(f'hookgate.{now}.{lines}')}\nwebhook-id:{key}\nwebhook-timestamp:{now}\n"
    return f"POST /hooks HTTP/1.1\nhost:app\ncontent-length:{len(body)}\n{lines}\n{body}".replace("\n", "\r\n").encode()


def rate(stack, kind):
    requests = [signed(kind) for _ in range(EVENTS)]

    async def send():
        reader, writer = await asyncio.open_connection(*stack.address.split(":"))
        while requests:
            writer.write(requests.pop())
            head = await reader.readuntil(b"\r\n\r\n")
            assert head.startswith(b"HTTP/1.1 200"), head
            if b"chunked" in head:
                await reader.readuntil(b"\r\n\r\n")
        writer.close()

    async def send_all():
        await asyncio.gather(*(send() for _ in range(AT_ONCE)))

    stack.sql("truncate credits")
    began = time.monotonic()
    asyncio.run(send_all())
    took = time.monotonic() - began
    assert stack.sql("select count(*) from credits") == [EVENTS]
    return EVENTS / took


with postgres(HOOKGATE) as server:
    for variant in ["pg-postgresql-express", "async_psycopg-postgresql-fastapi"]:
        with Stack(server, variant) as stack:
            stack.start_app()
            # The first round warms up.
            rounds = [[rate(stack, kind) for kind in ("guarded", "unguarded")] for _ in range(ROUNDS + 1)][1:]
        guarded, unguarded = map(statistics.median, zip(*rounds, strict=True))
        print(f"{variant}: {guarded:.0f}/s beside {unguarded:.0f}/s, a ratio of {guarded / unguarded:.2f}")
