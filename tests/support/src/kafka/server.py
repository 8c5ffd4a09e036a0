"""Runs one mock cluster for all tests, until standard input ends.

It prints a port. Each connection to it carries one order as a line of JSON, `[name, arguments…]`, and its result.
"""

import asyncio
import json
import os
import sys
from typing import Any

from cluster import Cluster
from front import Front

CLUSTER = Cluster(brokers=3)
FRONTS: list[Front] = []


async def obey(name: str, *arguments: Any) -> Any:
    if name == "open":
        front = Front(CLUSTER.ports)
        await front.listen(*arguments)
        FRONTS.append(front)
        return [len(FRONTS) - 1, front.ports]
    if name == "change":
        return await FRONTS[arguments[0]].change(arguments[1])
    if name == "connections":
        return len(FRONTS[arguments[0]].clients)
    return await asyncio.to_thread(getattr(CLUSTER, name), *arguments)


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        writer.write(json.dumps(await obey(*json.loads(await reader.readline()))).encode())
    finally:
        writer.close()


async def main() -> None:
    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.read)
    os._exit(0)


asyncio.run(main())
