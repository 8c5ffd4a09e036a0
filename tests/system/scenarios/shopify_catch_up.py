"""The Shopify recipe gets every order, despite expiring tokens, throttling and the limit on pagination.

https://shopify.dev/docs/apps/build/authentication-authorization/client-credentials-grant
https://shopify.dev/docs/api/usage/limits
"""

import json
import re
import sqlite3
import subprocess
import sys
import tempfile
import time
from bisect import bisect_left
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import parse_qsl

from harness import Receiver, Request, Response, report

RECIPE = Path(__file__).resolve().parents[3] / "examples/shopify/catch_up.py"
APP_CREDENTIALS = {"SHOPIFY_CLIENT_ID": "the-client-id", "SHOPIFY_CLIENT_SECRET": "the-client-secret"}
ACCESS_TOKEN = "the-token-of-today"
PAGINATION_LIMIT = 25_000
GAP_START = datetime(2026, 1, 5, tzinfo=UTC)


def json_response(content: object) -> Response:
    return Response(200, json.dumps(content).encode())


class Shop(Receiver):
    """Shopify's token endpoint and its `orders` query. It throttles the first query."""

    page_size = 100
    scope = "read_all_orders,read_orders"

    def __init__(self) -> None:
        super().__init__()
        self.orders: list[dict[str, str]] = []
        self.has_throttled = False

    def orders_updated_since(self, timestamp: str) -> list[dict[str, str]]:
        return self.orders[bisect_left(self.orders, timestamp, key=lambda order: order["updatedAt"]) :]

    def respond(self, received: Request) -> Response:
        if received.path == "/admin/oauth/access_token":
            return self.grant_token(received)
        if received.headers.get("x-shopify-access-token") != ACCESS_TOKEN:
            return Response(401)
        if not self.has_throttled:
            self.has_throttled = True
            return json_response({"errors": [{"message": "Throttled", "extensions": {"code": "THROTTLED"}}]})

        variables = received.json()["variables"]
        search = re.fullmatch(r"updated_at:>='(.+Z)'", variables["search"])
        start = int(variables["after"] or 0)
        end = start + self.page_size
        if search is None or end > PAGINATION_LIMIT:
            return json_response({"errors": [{"message": "The search is invalid, or the page is beyond the limit"}]})

        orders = self.orders_updated_since(search[1])
        page = {"nodes": orders[start:end], "pageInfo": {"hasNextPage": end < len(orders), "endCursor": str(end)}}
        return json_response({"data": {"orders": page}})

    def grant_token(self, received: Request) -> Response:
        expected = {
            "grant_type": "client_credentials",
            "client_id": APP_CREDENTIALS["SHOPIFY_CLIENT_ID"],
            "client_secret": APP_CREDENTIALS["SHOPIFY_CLIENT_SECRET"],
        }
        if dict(parse_qsl(received.body.decode())) != expected:
            return Response(400)
        return json_response({"access_token": ACCESS_TOKEN, "scope": self.scope, "expires_in": 86399})


def catch_up(shop: Shop, order_count: int, credentials: dict[str, str]) -> str:
    """Checks that the recipe saves all orders, and returns its standard error. Seven orders share each second."""
    shop.orders = [
        {
            "id": f"gid://shopify/Order/{number}",
            "updatedAt": f"{GAP_START + timedelta(seconds=number // 7):%Y-%m-%dT%H:%M:%SZ}",
            "displayFinancialStatus": "PAID",
        }
        for number in range(order_count)
    ]
    gap = json.dumps({"detail": {"since": GAP_START.isoformat()}})
    env = {"SHOP_URL": shop.url} | credentials

    # The recipe commits each order, which is slow on a disk.
    with tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as folder:
        command = [sys.executable, str(RECIPE)]
        result = subprocess.run(command, input=gap, cwd=folder, env=env, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
        with closing(sqlite3.connect(Path(folder) / "orders.db")) as database:
            assert database.execute("select count(*) from orders").fetchone() == (order_count,)
    return result.stderr


def main() -> None:
    began = time.monotonic()
    shop = Shop()
    assert catch_up(shop, PAGINATION_LIMIT + 150, APP_CREDENTIALS) == ""
    assert catch_up(shop, 3, {"SHOPIFY_TOKEN": ACCESS_TOKEN}) == ""

    shop.scope = "read_orders"
    assert "read_all_orders" in catch_up(shop, 3, APP_CREDENTIALS)
    report("shopify_catch_up", began)


if __name__ == "__main__":
    main()
