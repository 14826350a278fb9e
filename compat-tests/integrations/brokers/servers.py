"""Kafka, RabbitMQ, Redis and Mosquitto, each with a consumer that uses the usual Python client."""

import json
import os
import subprocess
import threading
from collections.abc import Iterator
from importlib import import_module
from typing import Any

from harness import free_port, until

from .broker import HOST, LOGIN, MAX_MESSAGE_BYTES, PASSWORD, USER, Broker, Case, Message

# Imported by name, so that the type check does not need them.
kafka, mqtt, pika, redis = map(import_module, ("kafka", "paho.mqtt.client", "pika", "redis"))


class Kafka(Broker):
    kind, tls_scheme = "kafka", "kafka+tls"
    consumer: Any = None

    def configure(self) -> None:
        self.open_port, controller = free_port(), free_port()
        listeners = f"PLAINTEXT://{HOST}:{self.open_port},SASL_PLAINTEXT://{self.address},SASL_SSL://{HOST}:{self.tls_port}"
        self.write("server.pem", (self.home / "server.key").read_text() + (self.home / "server.crt").read_text())
        self.write("jaas.conf", f"""KafkaServer {{
            org.apache.kafka.common.security.plain.PlainLoginModule required user_{USER}="{PASSWORD}";
            org.apache.kafka.common.security.scram.ScramLoginModule required; }};""")
        self.write("kafka.properties", f"""process.roles=broker,controller
            node.id=1
            controller.quorum.voters=1@{HOST}:{controller}
            controller.listener.names=CONTROLLER
            listeners={listeners},CONTROLLER://{HOST}:{controller}
            advertised.listeners={listeners}
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
            sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
            listener.name.sasl_ssl.ssl.client.auth=required
            ssl.keystore.type=PEM
            ssl.keystore.location=server.pem
            ssl.truststore.type=PEM
            ssl.truststore.location=ca.crt
            log.dirs={self.home}/kafka
            log.cleaner.enable=false
            message.max.bytes={MAX_MESSAGE_BYTES}
            num.partitions=7""")

    def java(self) -> list[str]:
        return ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{os.environ['KAFKA_LIBS']}/*"]

    def set_quota(self, bytes_per_second: int) -> None:
        line = f"--bootstrap-server {HOST}:{self.open_port} --alter --add-config producer_byte_rate={bytes_per_second} --client minikv"
        subprocess.run([*self.java(), "kafka.admin.ConfigCommand", *line.split()], check=True, capture_output=True)

    def start(self) -> None:
        java = self.java()
        if not self.consumer:
            self.configure()
            users = [f"--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]" for bits in (256, 512)]
            line = [*java, "kafka.tools.StorageTool", "format", "-t", "bWluaWt2LXRlc3QtMDAwMQ", "-c", "kafka.properties", *users]
            subprocess.run(line, cwd=self.home, check=True, capture_output=True)
        self.daemon = self.spawn([*java, "-Djava.security.auth.login.config=jaas.conf", "kafka.Kafka", "kafka.properties"], self.open_port)
        if not self.consumer:
            address = f"{HOST}:{self.open_port}"
            self.consumer = kafka.KafkaConsumer("events", bootstrap_servers=address, metadata_max_age_ms=1000, auto_offset_reset="earliest", api_version=(2, 6))
            self.cleanup.callback(self.consumer.close)
            until("the topic exists", lambda: self.receive() or self.consumer.assignment(), 90)

    def variables(self) -> dict[str, str]:
        login = {"SASL": "on", "SASL_USERNAME": USER, "SASL_PASSWORD": PASSWORD, "SASL_MECHANISM": "sha512"}
        tls = {"TLS": "on", "CLIENT_TLS_CERT": f"{self.home}/client.crt", "CLIENT_TLS_KEY": f"{self.home}/client.key"}
        return {"BROKERS": f"{HOST}:{self.tls_port}", "TOPIC": "events"} | login | tls

    def options(self) -> dict[str, str]:
        return LOGIN | {"topic": "events"}

    def receive(self) -> list[Message]:
        records = [record for batch in self.consumer.poll(500).values() for record in batch]
        return [{"body": json.loads(one.value), "key": one.key.decode(), "partition": one.partition, "headers": one.headers} for one in records]

    def cases(self) -> Iterator[Case]:
        yield from super().cases()
        yield self.url, self.options() | {"sasl": "scram-sha-256"}, None
        yield f"kafka://{HOST}:{free_port()},{HOST}:{self.open_port}", {"topic": "created-on-first-use"}, None


class RabbitMq(Broker):
    kind, tls_scheme = "amqp", "amqps"

    def start(self) -> None:
        mapper = free_port()
        self.spawn(["epmd", "-address", HOST, "-port", str(mapper)], mapper)
        settings = f"""listeners.tcp.1 = {self.address}
            listeners.ssl.1 = {HOST}:{self.tls_port}
            ssl_options.cacertfile = {self.home}/ca.crt
            ssl_options.certfile = {self.home}/server.crt
            ssl_options.keyfile = {self.home}/server.key
            ssl_options.verify = verify_peer
            ssl_options.fail_if_no_peer_cert = true
            ssl_cert_login_from = common_name
            auth_mechanisms.1 = PLAIN
            auth_mechanisms.2 = EXTERNAL
            max_message_size = {MAX_MESSAGE_BYTES}
            default_user = {USER}
            default_pass = {PASSWORD}"""
        variables = {
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": str(mapper),
            "RABBITMQ_CONFIG_FILE": self.write("rabbitmq.conf", settings),
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_ENABLED_PLUGINS_FILE": self.write("plugins", "[rabbitmq_auth_mechanism_ssl]."),
            "RABBITMQ_LOG_BASE": str(self.home),
            "RABBITMQ_MNESIA_BASE": f"{self.home}/rabbitmq",
            "RABBITMQ_NODENAME": "test@localhost",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1 -kernel inet_dist_use_interface {127,0,0,1}",
        }
        self.daemon = self.spawn(["/usr/lib/rabbitmq/bin/rabbitmq-server"], self.tls_port, variables)
        self.channel = pika.BlockingConnection(pika.URLParameters(f"amqp://{USER}:{PASSWORD}@{self.address}?heartbeat=0")).channel()
        self.channel.exchange_declare("events", "direct", durable=True)
        self.channel.queue_declare("events", durable=True)
        self.channel.queue_bind("events", "events", "uploads")
        self.channel.queue_declare("full", arguments={"x-max-length": 0, "x-overflow": "reject-publish"})

    def variables(self) -> dict[str, str]:
        exchange = {"EXCHANGE": "events", "EXCHANGE_TYPE": "direct", "DURABLE": "on"}
        query = f"heartbeat=30&cacertfile={self.home}/ca.crt&certfile={self.home}/client.crt&keyfile={self.home}/client.key"
        return exchange | {"URL": f"amqps://{USER}:{PASSWORD}@{HOST}:{self.tls_port}/?{query}", "ROUTING_KEY": "uploads", "DELIVERY_MODE": "2"}

    def options(self) -> dict[str, str]:
        return LOGIN | {"exchange": "events", "routing-key": "uploads"}

    def receive(self) -> list[Message]:
        messages = iter(lambda: self.channel.basic_get("events", auto_ack=True), (None, None, None))
        return [{"body": json.loads(body), "routing-key": method.routing_key, "properties": vars(properties)} for method, properties, body in messages]

    def cases(self) -> Iterator[Case]:
        yield from super().cases()
        yield self.tls_url, self.tls | {"routing-key": "events"}, None
        yield self.url, LOGIN | {"exchange": "new", "exchange-type": "fanout", "mandatory": "false"}, None
        yield self.url, LOGIN | {"exchange": "new"}, "no queue is bound"
        yield self.url, LOGIN | {"exchange": "missing"}, "no exchange"
        yield self.url, LOGIN | {"routing-key": "full"}, "rejected the event"
        yield f"{self.url}/missing", self.options(), "vhost"


class Redis(Broker):
    kind, tls_scheme, format = "redis", "rediss", "access"
    limits_size = False

    def start(self) -> None:
        line = f"""redis-server --bind {HOST} --port {self.port} --appendonly yes --appendfsync always --requirepass {PASSWORD}
            --user {USER} on >{PASSWORD} ~* +@all --tls-port {self.tls_port} --tls-cert-file server.crt --tls-key-file server.key --tls-ca-cert-file ca.crt"""
        self.daemon = self.spawn(line.split(), self.port)
        self.client = redis.Redis(HOST, self.port, password=PASSWORD, decode_responses=True)

    def variables(self) -> dict[str, str]:
        return {"ADDRESS": self.address, "KEY": "events", "FORMAT": self.format, "PASSWORD": PASSWORD}

    def options(self) -> dict[str, str]:
        return LOGIN | {"key": "events", "format": self.format}

    def receive(self) -> list[Message]:
        return [{"body": json.loads(entry)} for entry in self.client.lpop("events", 10000) or []]

    def cases(self) -> Iterator[Case]:
        yield from super().cases()
        self.client.set("text", "x")
        yield self.url, self.options() | {"key": "text"}, "WRONGTYPE"
        yield f"{self.url}/1", self.options() | {"key": "text"}, None


class RedisHash(Redis):
    """Keeps only each object's latest event, so a message is a changed field."""

    format, keeps_all = "namespace", False

    def start(self) -> None:
        super().start()
        self.fields: dict[str, str] = {}
        self.client.config_set("requirepass", "")

    def variables(self) -> dict[str, str]:
        """MinIO ignores a user without a password."""
        return super().variables() | {"USER": "unknown", "PASSWORD": ""}

    def receive(self) -> list[Message]:
        old, new = self.fields, self.client.hgetall("events")
        self.fields = new
        return [{"field": name, "body": json.loads(new.get(name, "null"))} for name in old | new if old.get(name) != new.get(name)]


class Mosquitto(Broker):
    """Acknowledges a message before it has saved it."""

    kind, tls_scheme, is_durable = "mqtt", "mqtts", False
    limit = f"max_packet_size {MAX_MESSAGE_BYTES}"

    def start(self) -> None:
        subprocess.run(["mosquitto_passwd", "-b", "-c", "passwords", USER, PASSWORD], cwd=self.home, check=True)
        settings = f"""user {self.home.owner()}
            password_file passwords
            acl_file {self.write('acl', f'user {USER}\ntopic events')}
            {self.limit}
            max_queued_messages 0
            persistence true
            autosave_on_changes true
            autosave_interval 1
            listener {self.port} {HOST}
            listener {self.tls_port} {HOST}
            cafile ca.crt
            certfile server.crt
            keyfile server.key
            require_certificate true"""
        self.daemon = self.spawn(["mosquitto", "-c", self.write("mosquitto.conf", settings)], self.tls_port)
        if not hasattr(self, "messages"):
            self.subscribe()

    def subscribe(self) -> None:
        self.messages: list[Message] = []
        subscribed = threading.Event()
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "consumer", clean_session=False)
        client.username_pw_set(USER, PASSWORD)
        client.reconnect_delay_set(1, 1)
        client.on_subscribe = lambda *_: subscribed.set()
        client.on_message = lambda _, __, one: self.messages.append({"body": json.loads(one.payload), "qos": one.qos, "retain": one.retain})
        client.connect(HOST, self.port)
        client.subscribe("events", 1)
        client.loop_start()
        self.cleanup.callback(client.loop_stop)
        assert subscribed.wait(60)

    def variables(self) -> dict[str, str]:
        return {"BROKER": f"tcp://{self.address}", "TOPIC": "events", "QOS": "1", "USERNAME": USER, "PASSWORD": PASSWORD}

    def options(self) -> dict[str, str]:
        return LOGIN | {"topic": "events"}

    def receive(self) -> list[Message]:
        return [self.messages.pop(0) for _ in range(len(self.messages))]

    def cases(self) -> Iterator[Case]:
        yield from super().cases()
        yield self.url, self.options() | {"qos": "2"}, None
        for qos in "12":
            yield self.url, self.options() | {"qos": qos, "topic": "denied"}, "not authorized"

    def restart_with(self, limit: str) -> None:
        # A clean shutdown saves the consumer's session.
        self.daemon.terminate()
        self.daemon.wait(60)
        self.limit = limit
        self.start()
