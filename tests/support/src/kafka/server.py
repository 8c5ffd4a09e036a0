"""Runs one mock cluster for all tests, and Apache Kafka if one asks for it, until standard input ends.

It prints a port. Each connection to it carries one order as a line of JSON, `[name, arguments…]`, and its result.
"""

import asyncio
import functools
import json
import os
import sys
from typing import Any

from apache import Apache
from cluster import Cluster
from front import Front

CLUSTER = Cluster(brokers=3)
FRONTS: list[Front] = []


@functools.cache
def apache() -> asyncio.Task[Apache]:
    brokers = int(os.environ.get("HOOKGATE_TEST_BROKERS", "1"))
    return asyncio.create_task(asyncio.to_thread(Apache, os.environ["HOOKGATE_TEST_KAFKA"], brokers))


async def opened(front: Front, tls: dict[str, str] | None) -> Any:
    await front.listen(tls)
    FRONTS.append(front)
    return [len(FRONTS) - 1, front.ports]


async def obey(name: str, *arguments: Any) -> Any:
    if name == "open":
        return await opened(Front(CLUSTER.ports), *arguments)
    if name == "open_apache":
        real = await apache()
        pem = real.address()["both"]
        return await opened(Front(real.ports, real=real.trust, limit=1 << 30), {"certificate": pem, "key": pem})
    if name == "apache":
        return await asyncio.to_thread(getattr(await apache(), arguments[0][0]), *arguments[0][1:])
    if name == "release":
        return await FRONTS[arguments[0]].release()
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
