"""An agent on the official Python client. It does what agent.mjs does."""

import asyncio
import json
import sys
from typing import Any

import httpx2
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client


async def once(client: Client, call: dict[str, Any]) -> dict[str, Any]:
    result = await client.call_tool(call["name"], call["arguments"], meta=call.get("_meta"))
    return result.model_dump(by_alias=True, mode="json")


async def settled(client: Client, call: dict[str, Any]) -> dict[str, Any]:
    while (result := await once(client, call))["structuredContent"]["state"] in ("pending", "unavailable"):
        await asyncio.sleep(0.5)
    return result


async def main(plan: dict[str, Any]) -> None:
    async with httpx2.AsyncClient(headers={"Authorization": f"Bearer {plan['token']}"}, timeout=60) as http:
        server = (
            StdioServerParameters(command=plan["bridge"], args=plan["args"], env={"HOOKGATE_MCP_TOKEN": plan["token"]})
            if plan.get("bridge")
            else streamable_http_client(plan["url"], http_client=http)
        )
        async with Client(server, mode="legacy" if plan["era"] == "old" else "auto") as client:
            tools = [tool.name for tool in (await client.list_tools()).tools]
            raced = await asyncio.gather(*(once(client, call) for call in plan["rivals"]))
            results = await asyncio.gather(*(settled(client, call) for call in plan["calls"]))
            print(json.dumps({"version": client.protocol_version, "tools": tools, "raced": raced, "results": results}))


asyncio.run(main(json.loads(sys.argv[1])))
