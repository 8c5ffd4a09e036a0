"""A broker's side of each login. It yields its replies, and raises `Refused` if the client's proof is wrong."""

import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode, urlsafe_b64decode
from collections.abc import Generator
from datetime import datetime
from unittest.mock import patch
from urllib.parse import parse_qsl

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.credentials import EnvProvider

Exchange = Generator[bytes, bytes, bytes]


class Refused(Exception):
    pass


def plain(user: str, password: str) -> Exchange:
    """https://www.rfc-editor.org/rfc/rfc4616#section-2"""
    if (yield b"").decode().split("\0")[1:] != [user, password]:
        raise Refused
    return b""


def scram(algorithm: str, user: str, password: str) -> Exchange:
    """https://www.rfc-editor.org/rfc/rfc5802#section-3. Like Kafka, this does not normalise the password."""
    first = (yield b"").decode().removeprefix("n,,")
    name, nonce = (part[2:] for part in first.split(","))
    if name.replace("=2C", ",").replace("=3D", "=") != user:
        raise Refused
    salt, nonce = secrets.token_bytes(16), nonce + secrets.token_hex(8)
    challenge = f"r={nonce},s={b64encode(salt).decode()},i=4096"
    answer, _, proof = (yield challenge.encode()).decode().partition(",p=")
    exchange = f"{first},{challenge},{answer}".encode()
    salted = hashlib.pbkdf2_hmac(algorithm, password.encode(), salt, 4096)
    stored = hashlib.new(algorithm, hmac.digest(salted, b"Client Key", algorithm)).digest()
    key = bytes(a ^ b for a, b in zip(b64decode(proof), hmac.digest(stored, exchange, algorithm), strict=True))
    if answer != f"c=biws,r={nonce}" or hashlib.new(algorithm, key).digest() != stored:
        raise Refused
    return b"v=" + b64encode(hmac.digest(hmac.digest(salted, b"Server Key", algorithm), exchange, algorithm))


def msk(region: str, secret: str) -> Exchange:
    """Takes the token that AWS's own signer makes at the same time, for a temporary key with this secret."""

    def read(token: str) -> dict[str, str]:
        host, query = urlsafe_b64decode(token + "==").decode().split("?")
        return dict(parse_qsl(query)) | {"host": host, "User-Agent": ""}

    theirs = read((yield b"").decode().removeprefix("n,,\1auth=Bearer ").removesuffix("\1\1"))
    keys = EnvProvider({"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": secret, "AWS_SESSION_TOKEN": "a+b/c="})
    with patch("botocore.auth.get_current_datetime", return_value=datetime.fromisoformat(theirs["X-Amz-Date"])):
        token, _ = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(region, keys)
    if read(token) != theirs:
        raise Refused
    return b""


def begin(mechanism: str, user: str, password: str) -> Exchange:
    algorithm = mechanism.removeprefix("SCRAM-").replace("-", "").lower()
    simple = {"PLAIN": plain, "OAUTHBEARER": msk}.get(mechanism)
    exchange = simple(user, password) if simple else scram(algorithm, user, password)
    next(exchange)
    return exchange
