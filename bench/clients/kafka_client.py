"""Kafka for the scenario `destinations`: one broker of Apache Kafka, and confluent-kafka as its own client."""

import json
import os
import sys
import time
from pathlib import Path

from apache import Apache  # type: ignore[import-not-found]
from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]


def serve() -> None:
    if not (jars := os.environ.get("HOOKGATE_TEST_KAFKA")):
        sys.exit("set HOOKGATE_TEST_KAFKA to what tests/support/src/kafka/install prints")
    kafka = Apache(jars, brokers=1, options=[], folder=Path.cwd())
    print("listening on", kafka.servers, flush=True)
    sys.stdin.read()


def create(server: str, topic: str) -> None:
    admin = AdminClient({"bootstrap.servers": server})
    admin.create_topics([NewTopic(topic, 4, 1)])[topic].result()


def count(server: str, topic: str) -> None:
    consumer = Consumer({"bootstrap.servers": server, "group.id": "bench"})
    partitions = consumer.list_topics(topic, 20).topics[topic].partitions
    print(sum(consumer.get_watermark_offsets(TopicPartition(topic, partition), 20)[1] for partition in partitions))


def send(server: str, topic: str, events: str, places: str) -> None:
    """Prints how many seconds it takes, with at most `places` records unconfirmed."""
    bodies = [body.encode() for body in json.loads(Path("documents.json").read_text())]
    settings = {"acks": "all", "linger.ms": 0, "socket.nagle.disable": True, "on_delivery": lambda *_: None}
    producer = Producer({"bootstrap.servers": server, "enable.idempotence": True, **settings})
    producer.list_topics(topic, 20)
    # librdkafka asks for its producer id on a timer.
    time.sleep(1.5)
    began = time.perf_counter()
    for n in range(int(events)):
        while len(producer) >= int(places):
            producer.poll(0.001)
        producer.produce(topic, bodies[n % len(bodies)])
    producer.flush(20)
    print(time.perf_counter() - began)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
