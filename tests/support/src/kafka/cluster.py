"""librdkafka's mock cluster, with confluent-kafka as its client.

The mock's functions are in https://github.com/confluentinc/librdkafka/blob/master/src/rdkafka_mock.h. The Python
package has the library, but does not wrap them.
"""

import ctypes
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition, cimpl

TIME_LIMIT = 20


class Cluster:
    """Brokers with the ids 1, 2, … on free ports of loopback. They end with the process."""

    def __init__(self, brokers: int) -> None:
        self.library = library = ctypes.CDLL(cimpl.__file__)
        library.rd_kafka_conf_new.restype = ctypes.c_void_p
        library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
        library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        settings = ctypes.c_void_p(library.rd_kafka_conf_new())
        library.rd_kafka_conf_set(settings, b"log_level", b"3", None, ctypes.c_size_t(0))
        owner = ctypes.c_void_p(library.rd_kafka_new(0, settings, None, ctypes.c_size_t(0)))
        self.handle = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(owner, brokers))
        self.servers: str = library.rd_kafka_mock_cluster_bootstraps(self.handle).decode()
        self.ports = [int(server.rpartition(":")[2]) for server in self.servers.split(",")]

    def create(self, topic: str, partitions: int) -> None:
        """The brokers take turns at leading the partitions."""
        self.library.rd_kafka_mock_topic_create(self.handle, topic.encode(), partitions, len(self.ports))
        for partition in range(partitions):
            self.lead(topic, partition, partition % len(self.ports) + 1)

    def lead(self, topic: str, partition: int, broker: int) -> None:
        self.library.rd_kafka_mock_partition_set_leader(self.handle, topic.encode(), partition, broker)

    def read(self, topic: str) -> list[dict[str, Any]]:
        """All records of a topic, partition by partition."""
        settings = {"group.id": "tests", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
        consumer = Consumer({"bootstrap.servers": self.servers, "fetch.wait.max.ms": 10, "log_level": 3, **settings})
        unread = set(consumer.list_topics(topic, TIME_LIMIT).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, partition, 0) for partition in unread])
        records = []
        while unread:
            record = consumer.poll(TIME_LIMIT)
            if (error := record.error()) is None:
                records.append(record)
            elif error.code() == cimpl.KafkaError._PARTITION_EOF:
                unread.discard(record.partition())
            else:
                raise RuntimeError(error)
        consumer.close()
        return [
            {
                "partition": record.partition(),
                "key": None if record.key() is None else record.key().decode(),
                "headers": {name: value.decode() for name, value in record.headers() or []},
                "body": record.value().hex(),
            }
            for record in sorted(records, key=lambda record: (record.partition(), record.offset()))
        ]

    def produce(self, topic: str, keys: list[str]) -> None:
        """Sends a record for each key, to the partition that Java clients would choose."""
        producer = Producer({"bootstrap.servers": self.servers, "partitioner": "murmur2_random"})
        for key in keys:
            producer.produce(topic, b"", key)
        producer.flush(TIME_LIMIT)
