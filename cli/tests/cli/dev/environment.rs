// SPDX-License-Identifier: Apache-2.0
//! `odradek dev` with the variables of the image `apache/kafka`.
use std::process::{Command, Output};

use crate::process::{BINARY, error_line};

/// Those of Testcontainers' `KafkaContainer`, with free ports.
const VARIABLES: [(&str, &str); 15] = [
    ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
    ("KAFKA_LISTENERS", "CONTROLLER://:9094,PLAINTEXT://127.0.0.1:0,BROKER://localhost:0"),
    ("KAFKA_ADVERTISED_LISTENERS", "BROKER://kafka:9093"),
    ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
    ("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER"),
    ("KAFKA_PROCESS_ROLES", "broker,controller"),
    ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:9094"),
    ("KAFKA_NODE_ID", "1"),
    ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
    ("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS", "1"),
    ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
    ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
    ("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", "9223372036854775807"),
    ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
];

/// Runs a script beside the broker. `$0` is `odradek`.
fn run(variables: &[(&str, &str)], options: &[&str], script: &str) -> Output {
    let mut command = Command::new(BINARY);
    command.env_clear().envs(VARIABLES).envs(variables.iter().copied());
    command.args(["dev", "-o", "json"]).args(options).args(["--exec", "--", "/bin/sh", "-ec", script, BINARY]);
    command.output().unwrap()
}

fn texts(output: &Output) -> [String; 2] {
    assert!(output.status.success(), "{output:?}");
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

#[test]
fn variables_configure_the_broker_and_the_ignored_ones_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let variables = [
        ("KAFKA_LOG_DIRS", folder.path().to_str().unwrap()),
        ("KAFKA_NUM_PARTITIONS", "4"),
        ("KAFKA_REPLICA_SELECTOR_CLASS", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_SSL_KEY_PASSWORD", "secret"),
        ("KAFKA_ZOOKEEPER_CONNECT", "localhost:2181"),
    ];
    let [out, log] = texts(&run(&variables, &[], r#""$0" topic create t; "$0" produce t --partition 3 --value hello"#));
    assert!(out.contains(r#""broker":"kafka:9093""#) && out.contains(r#""id":1"#), "{out}");
    assert!(
        log.contains("odradek dev: ignoring KAFKA_HEAP_OPTS, KAFKA_SSL_KEY_PASSWORD, KAFKA_ZOOKEEPER_CONNECT\n"),
        "{log}"
    );
    assert!(log.contains("odradek dev: replica.selector.class has no effect: "), "{log}");
    assert!(log.contains("Transitioning from RECOVERY to RUNNING") && !log.contains("secret"), "{log}");
    assert!(log.contains("Kafka Server started") && log.contains("[KafkaServer id=1] started"), "{log}");
    assert!(std::fs::read_to_string(folder.path().join("odradek-meta.json")).unwrap().contains(VARIABLES[0].1));
    let [out, _] = texts(&run(&variables, &[], r#""$0" dev broker restart 1; "$0" consume t --group g -e"#));
    assert!(out.ends_with("hello\n"), "{out}");
}

#[test]
fn any_cluster_id_of_kafka_is_accepted() {
    let long = "a".repeat(70);
    for (given, id) in [("'b2Ry+WRl/y1jbHVzdGVyIQ=='", "b2Ry-WRl_y1jbHVzdGVyIQ"), (long.as_str(), &long[..64])] {
        let [_, log] = texts(&run(&[("CLUSTER_ID", given)], &[], ":"));
        assert!(log.contains(&format!("the cluster id is {id}\n")), "{log}");
    }
}

#[test]
fn the_variables_of_an_application_reach_only_the_application() {
    let variables = [("KAFKA_LISTENERS", ""), ("KAFKA_COMPRESSION_TYPE", "none")];
    let [_, log] = texts(&run(&variables, &["--listen=127.0.0.1:0"], r#"test "$KAFKA_COMPRESSION_TYPE" = none"#));
    assert!(log.contains(" KAFKA_COMPRESSION_TYPE,"), "{log}");
}

#[test]
fn options_take_precedence() {
    let options = ["--listen=127.0.0.1:0", "--set=num.partitions=2", "--set=log.retention.hours=1000"];
    let [out, log] = texts(&run(&[("KAFKA_NUM_PARTITIONS", "many"), ("KAFKA_LOG_RETENTION_MS", "1")], &options, ":"));
    assert!(log.contains(" KAFKA_LOG_RETENTION_MS,"), "{log}");
    assert!(!out.contains("kafka:9093"), "{out}");
    assert!(log.contains(" KAFKA_LISTENERS,") && log.contains(" KAFKA_NUM_PARTITIONS,"), "{log}");
}

#[test]
fn variables_that_cannot_be_followed_are_errors() {
    for (name, value, reason) in [
        ("KAFKA_LISTENERS", "kafka:9092", "is not NAME://HOST:PORT"),
        ("KAFKA_LISTENERS", "BROKER://:1,broker://:2", "used twice"),
        ("KAFKA_ADVERTISED_LISTENERS", "OTHER://kafka:1", "not in KAFKA_LISTENERS"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "BROKER:SASL_SSL", "BROKER must be PLAINTEXT"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER,BROKER,PLAINTEXT", "no listener for clients"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@a:9093,2@b:9093", "single node"),
        ("KAFKA_PROCESS_ROLES", "broker", "single node"),
        ("KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME", "com.example.Policy", "brokers run no plugins"),
        ("KAFKA_NODE_ID", "-1", "KAFKA_NODE_ID"),
        ("KAFKA_LOG_DIRS", "a,b", "one data directory"),
        ("KAFKA_NUM_PARTITIONS", "many", "num.partitions"),
        ("CLUSTER_ID", "==", "CLUSTER_ID"),
    ] {
        let output = run(&[(name, value)], &[], ":");
        assert!(output.status.code() == Some(2) && error_line(&output).contains(reason), "{name}: {output:?}");
    }
}
