"""boto3 as the own client of SQS, for the scenario `destinations`. It talks only to the emulator at `server`."""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3  # type: ignore[import-not-found]
from botocore.config import Config  # type: ignore[import-not-found]

ACTION, SERVER, QUEUE, *NUMBERS = sys.argv[1:]
URL = f"http://{SERVER}/123456789012/{QUEUE}"
SQS = boto3.client(
    "sqs",
    endpoint_url=f"http://{SERVER}",
    region_name="us-east-1",
    aws_access_key_id="test",
    aws_secret_access_key="test",
    config=Config(max_pool_connections=1000),
)


def create() -> None:
    SQS.create_queue(QueueName=QUEUE)


def count() -> None:
    name = "ApproximateNumberOfMessages"
    print(SQS.get_queue_attributes(QueueUrl=URL, AttributeNames=[name])["Attributes"][name])
    SQS.delete_queue(QueueUrl=URL)


def send(events: int, places: int) -> None:
    """Prints how many seconds it takes."""
    bodies = json.loads(Path("documents.json").read_text())
    began = time.perf_counter()
    with ThreadPoolExecutor(places) as pool:
        list(pool.map(lambda n: SQS.send_message(QueueUrl=URL, MessageBody=bodies[n % len(bodies)]), range(events)))
    print(time.perf_counter() - began)


if __name__ == "__main__":
    globals()[ACTION](*map(int, NUMBERS))
