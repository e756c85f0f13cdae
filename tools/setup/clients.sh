#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Kafka's own programs, for the client checks, the codec's differential test and the benchmarks: Apache Kafka's
# jars from Maven Central, kcat, and the client for Python.
# `tools/setup/install clients` sources this file; it also runs alone.
#
# usage: tools/setup/clients.sh [--jars | --clients-jar | --connect-jars | --connect-plugins | --streams-jars |
#                         --flink-jars | --spring-jars | --postgres | --python | --registry-jars | --registry-python |
#                         --registry-node | --rest-proxy-python | --older-clients | --legacy-clients | --older-python |
#                         --older-node | --suite-jars | --tables-python | --table-jars | --tiered-plugin]
#   (nothing)           install what is missing; says nothing when all is there
#   --jars              print the folder of Apache Kafka's jars, whether they are there or not
#   --clients-jar       print the path of the kafka-clients jar (ODRADEK_KAFKA_CLIENTS_JAR)
#   --connect-jars      print the folder of Kafka Connect's and MirrorMaker's jars
#   --connect-plugins   print the folder of Kafka Connect's plugins for databases
#   --streams-jars      print the folder of Kafka Streams' jars, with its test programs
#   --flink-jars        print the folder of Apache Flink's jars
#   --spring-jars       print the folder of Spring Boot's jars
#   --postgres          print the folder of PostgreSQL's server programs
#   --python            print the path of the Python that has confluent-kafka
#   --registry-jars     print the folder of the jars with Confluent's client of the schema registry
#   --registry-python   print the path of the Python that has Confluent's serialisers and the formats' reference libraries
#   --registry-node     print the folder node_modules with the clients of the schema registry
#   --rest-proxy-python print the path of the Python that has the clients of the REST proxy
#   --older-clients     print the folder that has a folder of jars for each older version of the Java client
#   --legacy-clients    print the same for the versions of the Java client from before Kafka 2
#   --older-python      print the path of the Python that has kafka-python
#   --older-node        print the folder node_modules with kafka-node and NestJS
#   --suite-jars        print the folder that has a folder of jars for each version of Apache Kafka's own tests
#   --tables-python     print the path of the Python that has pyiceberg and DuckDB
#   --table-jars        print the folder that has a folder of jars each for Spark, Iceberg's catalog and the Avro converter
#   --tiered-plugin     print the path of the jar with Apache Kafka's plugin LocalTieredStorage
if [ "${BASH_SOURCE[0]}" = "$0" ]; then
  set -euo pipefail
  . "$(dirname "${BASH_SOURCE[0]}")/cache.sh"
  . "$setup/packages.sh"
  . "$setup/python.sh"
  . "$setup/toolchains.sh"
fi

# jars_folder PART...: the folder of what these poms of tools/setup/jars name.
jars_folder() {
  local part poms=()
  for part in "$@"; do poms+=("$setup/jars/$part/pom.xml"); done
  echo "$cache/jars-$(key "" "${poms[@]}")"
}

# The oldest Java client that Kafka 4 supports (KIP-896), the last one of each later major version, and one from the range that
# fails on a feature whose lowest version is 0 (KAFKA-17011).
older_client_versions=(2.1.1 2.8.2 3.4.1 3.9.1)
# The last Java client with message format 0, with format 1, and with version 0 of SaslHandshake, and the last one of Kafka 1.
legacy_client_versions=(0.9.0.1 0.10.2.2 0.11.0.3 1.1.1)

clients_folder() { jars_folder kafka; }
older_clients_folder() { echo "$cache/older-clients-$(key "${older_client_versions[*]}" "$setup/jars/kafka/pom.xml")"; }
legacy_clients_folder() { echo "$cache/legacy-clients-$(key "${legacy_client_versions[*]}" "$setup/jars/legacy-client/pom.xml")"; }
older_python_folder() { echo "$cache/python-$(key "" "$root/.python-version" "$setup/older-clients-requirements.txt")"; }
older_node_folder() { echo "$cache/older-packages-$(key "" "$root/tests/clients/node/older/package-lock.json")"; }
connect_folder() { jars_folder connect; }
streams_folder() { jars_folder streams; }
suite_folder() { jars_folder suite-newest suite-previous; }
flink_folder() { jars_folder flink; }
spring_folder() { jars_folder spring; }
plugins_folder() { jars_folder debezium-postgres debezium-jdbc; }
python_folder() { echo "$cache/python-$(key "" "$root/.python-version" "$setup/clients-requirements.txt")"; }
registry_jars_folder() { jars_folder registry; }
registry_python_folder() { echo "$cache/python-$(key "" "$root/.python-version" "$setup/registry-requirements.txt")"; }
registry_node_folder() { echo "$cache/registry-packages-$(key "" "$root/tests/clients/node/package-lock.json")"; }
tables_python_folder() { echo "$cache/python-$(key "" "$root/.python-version" "$setup/tables-requirements.txt")"; }
table_jars_folder() { jars_folder spark iceberg-catalog avro-converter; }
rest_proxy_python_folder() { echo "$cache/python-$(key "" "$root/.python-version" "$setup/rest-proxy-requirements.txt")"; }

kafka_version() { sed -n 's|.*<kafka.version>\(.*\)</kafka.version>.*|\1|p' "$setup/jars/kafka/pom.xml"; }
clients_jar() { echo "$(clients_folder)/kafka/kafka-clients-$(kafka_version).jar"; }
tiered_plugin_folder() { echo "$cache/tiered-plugin-$(key "" "$setup/jars/kafka/pom.xml")"; }

# fetch_jars FOLDER WHAT PART...: the jars of all parts, complete or not at all.
fetch_jars() {
  local folder="$1" what="$2" part
  shift 2
  [ -d "$folder" ] && return
  maven_present
  rm -rf "$folder.new"
  for part in "$@"; do
    step jars "downloading the jars of $what from Maven Central: $part" mvn -B -f "$setup/jars/$part/pom.xml" \
      dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$folder.new/$part"
  done
  mv "$folder.new" "$folder"
}

install_clients() {
  local clients connect
  clients="$(clients_folder)"
  connect="$(connect_folder)"
  need kcat kcat
  need jq jq
  need openssl openssl
  packages_present
  python_present
  java_present
  [ -d "$clients" ] || locked jars fetch_jars "$clients" "Apache Kafka (about 55 MB)" kafka
  [ -d "$connect" ] || locked jars fetch_jars "$connect" "Kafka Connect (about 35 MB)" connect
  locked python fetch_python_packages "$(python_folder)" "confluent-kafka (about 5 MB)" "$setup/clients-requirements.txt"
}

fetch_older_clients() {
  local version artifact
  [ -d "$1" ] && return
  maven_present
  for version in "${older_client_versions[@]}"; do
    for artifact in "org.apache.kafka:kafka-clients:$version" org.slf4j:slf4j-{api,simple}:1.7.36; do
      # The pom has the version of Maven's plugin.
      step jars "downloading $artifact from Maven Central" mvn -B -f "$setup/jars/kafka/pom.xml" dependency:copy \
        -Dartifact="$artifact" -DoutputDirectory="$1.new/$version"
    done
  done
  mv "$1.new" "$1"
}

fetch_legacy_clients() {
  local version
  [ -d "$1" ] && return
  maven_present
  for version in "${legacy_client_versions[@]}"; do
    step jars "downloading kafka-clients $version from Maven Central" mvn -B -f "$setup/jars/legacy-client/pom.xml" \
      dependency:copy-dependencies -Dclient.version="$version" -DincludeScope=runtime -DoutputDirectory="$1.new/$version"
  done
  mv "$1.new" "$1"
}

install_older_clients() {
  local jars legacy packages
  jars="$(older_clients_folder)"
  legacy="$(legacy_clients_folder)"
  packages="$(older_node_folder)"
  python_present
  node_present
  [ -d "$jars" ] || locked jars fetch_older_clients "$jars"
  [ -d "$legacy" ] || locked jars fetch_legacy_clients "$legacy"
  locked python fetch_python_packages "$(older_python_folder)" "kafka-python (about 3 MB)" "$setup/older-clients-requirements.txt"
  [ -d "$packages" ] || locked older-packages fetch_npm_packages "$packages" "kafka-node and NestJS" "$root/tests/clients/node/older"
}

fetch_tiered_plugin() {
  [ -d "$1" ] && return
  maven_present
  step jars "downloading Apache Kafka's LocalTieredStorage from Maven Central" mvn -B -f "$setup/jars/kafka/pom.xml" \
    dependency:copy -Dartifact="org.apache.kafka:kafka-storage:$(kafka_version):jar:test-fixtures" -DoutputDirectory="$1.new"
  mv "$1.new" "$1"
}

# Apache Kafka ships no plugin for tiered storage. Its test fixtures contain one that copies segments to a directory.
install_tiered_plugin() {
  local plugin
  plugin="$(tiered_plugin_folder)"
  [ -d "$plugin" ] || locked jars fetch_tiered_plugin "$plugin"
}

# Kafka Streams, for the checks of transactions and streams groups.
install_streams() {
  local streams
  streams="$(streams_folder)"
  [ -d "$streams" ] || locked jars fetch_jars "$streams" "Kafka Streams (about 105 MB)" streams
}

# Apache Kafka's own tests.
install_kafka_suite() {
  local jars
  jars="$(suite_folder)"
  python_present
  java_present
  [ -d "$jars" ] || locked jars fetch_jars "$jars" "Apache Kafka's tests (about 330 MB)" suite-newest suite-previous
}

# Flink and Spring, for the checks of transactions.
install_frameworks() {
  local flink spring
  flink="$(flink_folder)"
  spring="$(spring_folder)"
  [ -d "$flink" ] || locked jars fetch_jars "$flink" "Apache Flink (about 85 MB)" flink
  [ -d "$spring" ] || locked jars fetch_jars "$spring" "Spring Boot (about 30 MB)" spring
}

# The schema registry's clients for Java and Python, and the reference libraries of its formats.
install_registry() {
  local jars
  jars="$(registry_jars_folder)"
  python_present
  [ -d "$jars" ] || locked jars fetch_jars "$jars" "Confluent's registry client (about 25 MB)" registry
  locked python fetch_python_packages "$(registry_python_folder)" "Confluent's serialisers for Python (about 30 MB)" \
    "$setup/registry-requirements.txt"
}

# The schema registry's clients for Node.js.
install_registry_node() {
  local packages
  packages="$(registry_node_folder)"
  node_present
  [ -d "$packages" ] ||
    locked registry-packages fetch_npm_packages "$packages" "the registry's clients for Node.js" "$root/tests/clients/node"
}

# The clients of the REST proxy, and a load balancer.
install_rest_proxy() {
  need curl curl
  need haproxy haproxy
  packages_present
  python_present
  locked python fetch_python_packages "$(rest_proxy_python_folder)" "the REST proxy's clients for Python (about 20 MB)" \
    "$setup/rest-proxy-requirements.txt"
}

# The readers of the capture's tables.
install_tables() {
  python_present
  locked python fetch_python_packages "$(tables_python_folder)" "pyiceberg, pyarrow and DuckDB (about 150 MB)" \
    "$setup/tables-requirements.txt"
}

# The programs that share a table with the capture, or feed it.
install_table_programs() {
  local jars
  jars="$(table_jars_folder)"
  java_present
  [ -d "$jars" ] || locked jars fetch_jars "$jars" "Spark and Apache Iceberg (about 500 MB)" spark iceberg-catalog avro-converter
}

# The databases, and Kafka Connect's plugins for them.
install_databases() {
  local plugins
  plugins="$(plugins_folder)"
  [ -x "$(postgres_programs)/initdb" ] || need postgresql initdb
  need mariadb-server mariadbd
  packages_present
  [ -d "$plugins" ] || locked jars fetch_jars "$plugins" "Debezium (about 25 MB)" debezium-postgres debezium-jdbc
}

# Debian keeps PostgreSQL's server programs out of PATH, in a folder for each version.
postgres_programs() {
  local newest
  newest="$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)"
  if [ -x "$newest/initdb" ]; then echo "$newest"; else dirname "$(command -v initdb || echo /usr/bin/initdb)"; fi
}

if [ "${BASH_SOURCE[0]}" = "$0" ]; then
  case "${1:-}" in
  "") install_clients ;;
  --jars) echo "$(clients_folder)/kafka" ;;
  --clients-jar) clients_jar ;;
  --older-clients) older_clients_folder ;;
  --legacy-clients) legacy_clients_folder ;;
  --older-python) echo "$(older_python_folder)/bin/python3" ;;
  --older-node) echo "$(older_node_folder)/node_modules" ;;
  --connect-jars) echo "$(connect_folder)/connect" ;;
  --streams-jars) echo "$(streams_folder)/streams" ;;
  --suite-jars) suite_folder ;;
  --tiered-plugin) echo "$(tiered_plugin_folder)/kafka-storage-$(kafka_version)-test-fixtures.jar" ;;
  --flink-jars) echo "$(flink_folder)/flink" ;;
  --spring-jars) echo "$(spring_folder)/spring" ;;
  --connect-plugins) plugins_folder ;;
  --postgres) postgres_programs ;;
  --python) echo "$(python_folder)/bin/python3" ;;
  --registry-jars) echo "$(registry_jars_folder)/registry" ;;
  --registry-python) echo "$(registry_python_folder)/bin/python3" ;;
  --registry-node) echo "$(registry_node_folder)/node_modules" ;;
  --tables-python) echo "$(tables_python_folder)/bin/python3" ;;
  --table-jars) table_jars_folder ;;
  --rest-proxy-python) echo "$(rest_proxy_python_folder)/bin/python3" ;;
  *)
    sed -n '3,/^if/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" | grep -v '^if' >&2
    exit 2
    ;;
  esac
fi
