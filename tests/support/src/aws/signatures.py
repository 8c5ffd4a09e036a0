"""Reads received requests as JSON, and prints for each the signature that botocore computes."""

import json
import sys
from typing import TypedDict
from urllib.parse import parse_qsl, quote, unquote

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials


class Received(TypedDict):
    method: str
    target: str
    # Only those that the request says are signed.
    headers: dict[str, str]
    body: str
    service: str
    region: str
    secret: str


def signature(received: Received) -> str:
    path, _, query = received["target"].partition("?")
    is_s3 = received["service"] == "s3"
    # As the services do, decode what arrived and encode it anew.
    request = AWSRequest(
        method=received["method"],
        url=f"http://{received['headers']['host']}{quote(unquote(path)) if is_s3 else path}",
        params=parse_qsl(query, keep_blank_values=True),
        headers=received["headers"],
        data=bytes.fromhex(received["body"]),
    )
    request.context["timestamp"] = received["headers"]["x-amz-date"]
    kind = S3SigV4Auth if is_s3 else SigV4Auth
    signer = kind(Credentials("", received["secret"]), received["service"], received["region"])
    return str(signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request))


if __name__ == "__main__":
    for one in json.load(sys.stdin):
        print(signature(one))
