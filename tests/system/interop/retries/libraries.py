"""The Python half of libraries.mjs: one call on each line of standard input, and one result on each line of output."""

import json
import sys
import threading
from typing import Any

import anthropic
import openai
import stripe

PRINTING = threading.Lock()
# Each new client would load the system's certificates again.
OPENAI = openai.OpenAI(base_url="http://127.0.0.1", api_key="unused", max_retries=2)
ANTHROPIC = anthropic.Anthropic(base_url="http://127.0.0.1", auth_token="unused", max_retries=2)


def post(library: str, url: str, token: str, path: str, body: dict[str, Any], key: str | None = None) -> Any:
    if library == "PyPI stripe":
        client = stripe.StripeClient(token, base_addresses={"api": url}, max_network_retries=2)
        return client.raw_request("post", path, idempotency_key=key, **body).data
    options = {"headers": {"Idempotency-Key": key} if key else {}}
    if library == "PyPI openai":
        return OPENAI.copy(base_url=url, api_key=token).post(path, body=body, cast_to=object, options=options)
    return ANTHROPIC.copy(base_url=url, auth_token=token).post(path, body=body, cast_to=object, options=options)


def answer(number: int, **call: Any) -> None:
    try:
        result = {"id": post(**call).get("id")}
    except Exception as error:
        status = getattr(error, "http_status", None) or getattr(error, "status_code", None)
        result = {"raised": {"status": status, "message": str(error)}}
    with PRINTING:
        print(json.dumps({"number": number, **result}), flush=True)


for line in sys.stdin:
    threading.Thread(target=answer, kwargs=json.loads(line), daemon=True).start()
