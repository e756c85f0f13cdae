#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Starts a worker, with the variables of Kafka's script of this name. Maven has none of Kafka's scripts.
set -eu
home="${0%/*}/.."
# Fails, as the real script complains, if the folder for logs is on a read-only file system.
mkdir -p "${LOG_DIR:-$home/logs}"
# Tests start many workers on few processors: no optimising compiler, no parallel collector, no verification of classes.
cheap_start=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xms128m -XX:MetaspaceSize=128m -XX:-UsePerfData
  -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -Dlog4j2.disable.jmx=true)
# shellcheck disable=SC2086 # one word per option
exec java "${cheap_start[@]}" ${KAFKA_HEAP_OPTS:--Xmx2G} ${KAFKA_LOG4J_OPTS:-} ${KAFKA_OPTS:-} \
  -cp "${CLASSPATH:+$CLASSPATH:}$home/libs/*" org.apache.kafka.connect.cli.ConnectDistributed "$@"
