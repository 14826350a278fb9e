#!/usr/bin/env bash
# run.sh BIN [BROKER...] [--only TEST...]: installs Kafka and the consumers' libraries, then tests event delivery to real brokers on loopback.
#
# Requires `install.sh --full`, Maven, and Debian's mosquitto, nats-server, rabbitmq-server and redis-server.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cache=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}
export KAFKA_LIBS=$cache/kafka PATH=$cache/venv/bin:$cache/bin:$cache/minio/bin:$PATH:/usr/sbin PYTHONPATH=$here/../..
if ! cmp -s "$here/pom.xml" "$KAFKA_LIBS/pom.xml"; then
  rm -rf "$KAFKA_LIBS"
  mvn -q -B -f "$here/pom.xml" dependency:copy-dependencies "-DoutputDirectory=$KAFKA_LIBS"
  cp "$here/pom.xml" "$KAFKA_LIBS"
fi
pip install --quiet --disable-pip-version-check kafka-python==2.2.15 paho-mqtt==2.2.0 pika==1.5.2 redis==8.2.1
exec python -m integrations.brokers.run "$@"
