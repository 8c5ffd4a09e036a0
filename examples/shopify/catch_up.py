#!/usr/bin/env python3
"""Fetches the orders that changed at Shopify while no gateway was running.

Hookgate runs this with a `source.gap` event on standard input, and retries it if it fails. The forward is in
docs/receive/reconciliation.md.

Set SHOP_URL to the shop's address, such as https://example.myshopify.com.
Set SHOPIFY_CLIENT_ID and SHOPIFY_CLIENT_SECRET to the credentials of an app that is installed in the shop, or set
SHOPIFY_TOKEN to an access token that does not expire. The app needs the scopes `read_orders` and `read_all_orders`.
"""

import json
import os
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import urlencode
from urllib.request import Request, urlopen

API_VERSION = "2026-10"
# When the gap began, Shopify may still have been retrying older webhooks.
RETRY_PERIOD = timedelta(hours=4)
# Shopify pages through at most this many results of one search: https://shopify.dev/docs/api/usage/limits
PAGINATION_LIMIT = 25_000

# https://shopify.dev/docs/api/admin-graphql/latest/queries/orders
ORDERS_QUERY = """
query UpdatedOrders($search: String!, $after: String) {
  orders(first: 100, after: $after, query: $search, sortKey: UPDATED_AT) {
    nodes { id updatedAt displayFinancialStatus }
    pageInfo { hasNextPage endCursor }
  }
}
"""


def post(path: str, body: str, headers: dict[str, str]) -> Any:
    request = Request(os.environ["SHOP_URL"].rstrip("/") + path, data=body.encode(), headers=headers)
    with urlopen(request, timeout=30) as response:
        return json.load(response)


def access_token() -> str:
    """An app's tokens expire after 24 hours, so each run gets a new one."""
    if "SHOPIFY_CLIENT_ID" not in os.environ:
        return os.environ["SHOPIFY_TOKEN"]

    # https://shopify.dev/docs/apps/build/authentication-authorization/client-credentials-grant
    form = {
        "grant_type": "client_credentials",
        "client_id": os.environ["SHOPIFY_CLIENT_ID"],
        "client_secret": os.environ["SHOPIFY_CLIENT_SECRET"],
    }
    grant = post("/admin/oauth/access_token", urlencode(form), {"Content-Type": "application/x-www-form-urlencoded"})
    if "read_all_orders" not in grant["scope"].split(","):
        print("The app lacks the scope read_all_orders, so orders older than 60 days are skipped.", file=sys.stderr)
    return str(grant["access_token"])


def query_shopify(token: str, query: str, variables: dict[str, str | None]) -> Any:
    body = json.dumps({"query": query, "variables": variables})
    headers = {"Content-Type": "application/json", "X-Shopify-Access-Token": token}
    while True:
        # Shopify reports errors with status 200.
        result = post(f"/admin/api/{API_VERSION}/graphql.json", body, headers)
        if "errors" not in result:
            return result["data"]
        if any(error.get("extensions", {}).get("code") != "THROTTLED" for error in result["errors"]):
            raise RuntimeError(f"Shopify rejected the query: {result['errors']}")
        # A retry of the whole script would start at the first page, and could be throttled at the same place.
        time.sleep(1)


def orders_updated_since(token: str, since: datetime) -> Iterator[dict[str, str]]:
    """The search has no end, because an order that changed in the gap may have changed again after it."""
    cursor, count = None, 0
    while True:
        # https://shopify.dev/docs/api/usage/search-syntax
        search = f"updated_at:>='{since:%Y-%m-%dT%H:%M:%SZ}'"
        page = query_shopify(token, ORDERS_QUERY, {"search": search, "after": cursor})["orders"]
        yield from page["nodes"]
        cursor, count = page["pageInfo"]["endCursor"], count + len(page["nodes"])

        if count >= PAGINATION_LIMIT:
            # Continue with a new search. It repeats the orders of the last second.
            reached = datetime.fromisoformat(page["nodes"][-1]["updatedAt"])
            if reached <= since:
                raise RuntimeError(f"Shopify can't list all the orders that changed at {reached}")
            since, cursor, count = reached, None, 0
        elif not page["pageInfo"]["hasNextPage"]:
            return


def save_order(database: sqlite3.Connection, order: dict[str, str]) -> None:
    """Replace this with your own code. It must be safe to repeat, and must not overwrite a newer state."""
    database.execute(
        """insert into orders values (:id, :updatedAt, :displayFinancialStatus)
           on conflict (id) do update set updated_at = excluded.updated_at, status = excluded.status
           where excluded.updated_at >= orders.updated_at""",
        order,
    )
    database.commit()


def main() -> None:
    gap = json.load(sys.stdin)["detail"]
    token = access_token()
    with closing(sqlite3.connect("orders.db")) as database:
        database.execute("create table if not exists orders (id text primary key, updated_at text, status text)")
        for order in orders_updated_since(token, datetime.fromisoformat(gap["since"]) - RETRY_PERIOD):
            save_order(database, order)


if __name__ == "__main__":
    main()
