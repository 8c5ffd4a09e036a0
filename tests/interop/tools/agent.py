"""An agent on the official Python client. It makes the calls of its argument at once, and prints their results."""

import asyncio
import json
import sys
from typing import Any

import httpx2
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client


async def main(plan: dict[str, Any]) -> None:
    async with httpx2.AsyncClient(headers={"Authorization": f"Bearer {plan['token']}"}, timeout=60) as http:
        server = (
            StdioServerParameters(command=plan["bridge"], args=plan["args"], env={"HOOKGATE_MCP_TOKEN": plan["token"]})
            if plan.get("bridge")
            else streamable_http_client(plan["url"], http_client=http)
        )
        async with Client(server, mode="legacy" if plan["era"] == "old" else "auto") as client:
            tools = [tool.name for tool in (await client.list_tools()).tools]
            calls = [client.call_tool(it["name"], it["arguments"], meta=it.get("_meta")) for it in plan["calls"]]
            results = [it.model_dump(by_alias=True, mode="json") for it in await asyncio.gather(*calls)]
            print(json.dumps({"version": client.protocol_version, "tools": tools, "results": results}))


asyncio.run(main(json.loads(sys.argv[1])))
