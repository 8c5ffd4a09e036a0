"""Brokers of Apache Kafka on loopback, from the folder that `install` makes. They end with this process.

Each has a plain port, and one with TLS and a login: https://kafka.apache.org/documentation/#security.
"""

import contextlib
import json
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

USER, PASSWORD = "hookgate", "s3cret-of-ours"
TIME_LIMIT = 180
SECURITY = "org.apache.kafka.common.security"
# A JVM starts faster with these, but runs slower.
QUICK = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


class Apache:
    def __init__(self, jars, brokers, options=QUICK, folder=None):
        self.folder = Path(tempfile.mkdtemp(prefix="hookgate-kafka-", dir=folder))
        self.cleaner = subprocess.Popen(["sh", "-c", 'cat; sleep 1; rm -rf "$0"', self.folder], stdin=subprocess.PIPE)
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
        self.java = ["java", "-Xmx512m", *options, quiet, f"-Djava.io.tmpdir={self.folder}", "-cp", f"{jars}:{jars}/*"]
        self.held, self.brokers, self.reader, self.reading = [], {}, None, threading.Lock()
        self.ports, plain, self.quorum = ([self.reserve() for _ in range(brokers)] for _ in range(3))
        self.servers = ",".join(f"127.0.0.1:{port}" for port in plain)
        names = "-subj /CN=kafka -addext subjectAltName=IP:127.0.0.1,DNS:kafka.test"
        self.run(*f"openssl req -x509 -newkey rsa:2048 -nodes -keyout both.pem -out ca.pem {names}".split())
        with (self.folder / "both.pem").open("a") as both:
            both.write((self.folder / "ca.pem").read_text())
        self.trust = ssl.create_default_context(cafile=self.folder / "ca.pem")
        users = [f"--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]" for bits in (256, 512)]
        for broker, port in enumerate(plain, 1):
            (file := self.folder / f"{broker}.properties").write_text(self.settings(broker, port))
            self.run(*self.java, "kafka.tools.StorageTool", "format", "-t", "tests", "-c", file, *users)
            self.start(broker)
        self.admin = AdminClient({"bootstrap.servers": self.servers, "log_level": 0, "reconnect.backoff.max.ms": 200})
        self.until(lambda: len(self.admin.list_topics(timeout=2).brokers) == brokers)

    def reserve(self):
        """On Linux, a server may listen on a port that is only bound, while nobody else is given it."""
        self.held.append(held := socket.socket())
        held.bind(("127.0.0.1", 0))
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return held.getsockname()[1]

    def run(self, *command):
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def settings(self, broker, plain):
        listeners = f"PLAINTEXT://127.0.0.1:{plain},SASL_SSL://127.0.0.1:{self.ports[broker - 1]}"
        logins = {
            "PLAIN": f'plain.PlainLoginModule required user_{USER}="{PASSWORD}"',
            "SCRAM-SHA-256": "scram.ScramLoginModule required",
            "SCRAM-SHA-512": "scram.ScramLoginModule required",
            "OAUTHBEARER": 'oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker"',
        }
        settings = {
            "node.id": broker,
            "process.roles": "broker,controller",
            "controller.quorum.voters": ",".join(f"{n}@127.0.0.1:{port}" for n, port in enumerate(self.quorum, 1)),
            "controller.listener.names": "CONTROLLER",
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{self.quorum[broker - 1]}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
            "log.dirs": self.folder / str(broker),
            "log.cleaner.dedupe.buffer.size": 2 << 20,
            "auto.create.topics.enable": "false",
            "min.insync.replicas": min(2, len(self.ports)),
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.folder / "both.pem",
            "sasl.enabled.mechanisms": ",".join(logins),
        }
        for name, module in logins.items():
            settings[f"listener.name.sasl_ssl.{name.lower()}.sasl.jaas.config"] = f"{SECURITY}.{module};"
        return "".join(f"{name}={value}\n" for name, value in settings.items())

    def until(self, holds):
        deadline = time.monotonic() + TIME_LIMIT
        while time.monotonic() < deadline:
            with contextlib.suppress(KafkaException):
                if holds():
                    return
            time.sleep(0.1)
        raise TimeoutError((self.folder / "log").read_text()[-3000:])

    def start(self, broker):
        watched = ["sh", "-c", '"$@" >>log 2>&1 & cat; kill -s KILL $!; wait', "sh"]
        command = [*watched, *self.java, "kafka.Kafka", f"{broker}.properties"]
        self.brokers[broker] = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.PIPE)

    def address(self):
        return {"ports": self.ports, "ca": str(self.folder / "ca.pem"), "both": str(self.folder / "both.pem")}

    def partitions(self, topic):
        return self.admin.list_topics(topic, 2).topics[topic].partitions

    def await_replicas(self, topic):
        self.until(lambda: {len(it.isrs) for it in self.partitions(topic).values()} == {len(self.ports)})

    def create(self, topic, partitions, settings=None):
        new = NewTopic(topic, partitions, len(self.ports), config=settings or {})
        self.admin.create_topics([new])[topic].result()
        self.await_replicas(topic)
        # This waits until every leader serves its partition.
        self.read(topic)

    def kill_leader(self, topic):
        """Kills the leader of the first partition, and starts it again once it has a successor."""
        leader = self.partitions(topic)[0].leader
        self.brokers[leader].communicate()
        self.until(lambda: self.partitions(topic)[0].leader not in (leader, -1))
        self.start(leader)
        self.await_replicas(topic)

    def codec(self, topic):
        """How the first batch is compressed on the disk: https://kafka.apache.org/documentation/#recordbatch."""
        return next(self.folder.glob(f"1/{topic}-0/*.log")).read_bytes()[22] & 7

    def producers(self, topic):
        """The producer id of each batch."""
        log, ids = next(self.folder.glob(f"1/{topic}-0/*.log")).read_bytes(), []
        while log:
            ids.append(int.from_bytes(log[43:51]))
            log = log[12 + int.from_bytes(log[8:12]) :]
        return ids

    def read(self, topic):
        with self.reading:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
            self.reader = self.reader or subprocess.Popen([*self.java, "Reader", self.servers], **pipes)
            print(topic, file=self.reader.stdin, flush=True)
            return sorted(json.loads(self.reader.stdout.readline()), key=lambda record: record["partition"])
