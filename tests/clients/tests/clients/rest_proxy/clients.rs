// SPDX-License-Identifier: Apache-2.0
//! Unchanged clients of other proxies, Chromium and schemathesis. librdkafka checks what they have written.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, ProxyProcess, RegistryProcess, TIMEOUT, checkout, eventually, jars};
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::message::{Headers as _, Message as _, OwnedMessage};
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek, read_partition};
use crate::registry::program;

fn run_python(script: &str, arguments: &[&str]) -> Result<()> {
    // schemathesis writes into its working folder.
    let folder = tempfile::tempdir()?;
    let mut command = Command::new(jars::rest_proxy_python()?);
    command.current_dir(&folder);
    command.arg(checkout().join("tests/clients/python").join(script)).args(arguments);
    program::run(script, command)
}

/// Bytes become arrays of numbers.
fn to_json(record: &OwnedMessage) -> Value {
    let headers = record.headers().into_iter().flat_map(|headers| headers.iter());
    let headers: Vec<_> = headers.map(|header| (header.key, header.value)).collect();
    json!({"key": record.key(), "value": record.payload(), "headers": headers})
}

#[test]
#[ignore = "needs Python: make test-all"]
fn kafka_bridge_client_writes_reads_and_commits_in_both_dialects() -> Result<()> {
    let cluster = DevCluster::start(1, &[("auto.create.topics.enable", "false")])?;
    for (dialect, committed) in [("confluent", 4), ("strimzi", 3)] {
        native::create_topic(&cluster.bootstrap(), dialect, 1, &[])?;
        run_python("bridge_client.py", &[&cluster.rest_proxy().url(), dialect])?;
        assert_eq!(native::committed_offsets(&cluster.bootstrap(), dialect, dialect, 1)?, [Some(committed)]);
    }
    Ok(())
}

#[test]
#[ignore = "needs Python: make test-all"]
fn the_cloudevents_sdk_reads_from_kafka_what_it_has_sent_over_http() -> Result<()> {
    let cluster = DevCluster::start(1, &[])?;
    native::create_topic(&cluster.bootstrap(), "events", 1, &[])?;
    run_python("cloud_events.py", &["send", &format!("{}/api/v1/topics/events/records", cluster.rest_proxy().url())])?;
    let records: Value = read_partition(&cluster.bootstrap(), "events", 0)?.iter().map(to_json).collect();
    run_python("cloud_events.py", &["read", &records.to_string()])
}

/// The request of the output `kafka-rest`, which has a whole chunk of about 2 MB. Fluent Bit discards the chunk after the
/// status 200 with any body, and otherwise retries.
#[test]
fn the_request_of_fluent_bit_succeeds_only_if_its_chunk_is_written() -> Result<()> {
    let cluster = SecuredCluster::start(&["logs"])?;
    native::create_topic(&cluster.open, "fluent-bit", 1, &[])?;
    cluster.allow("logs", "write --topic fluent-bit")?;
    let proxy = cluster.start_proxy(&[])?;
    let api = proxy.api.with_type("application/vnd.kafka.json.v2+json").with_header("User-Agent: Fluent-Bit");
    let mut connection = api.with_password("logs", PASSWORD).connect()?;
    let mut flush = |values: &[String]| {
        let records: Vec<_> = values.iter().map(|value| format!(r#"{{"key":"node-1","value":{value}}}"#)).collect();
        connection.send("POST /topics/fluent-bit", format!(r#"{{"records":[{}]}}"#, records.join(",")))
    };
    let entry =
        |log: &str| format!(r#"{{"@timestamp":"2026-01-02T03:04:05.000000006Z","cpu":0.250000,"log":"{log}"}}"#);
    let chunk: Vec<_> = (0..20_000).map(|number| entry(&format!(r"\u00e9 {number}\n"))).collect();
    let response = flush(&chunk)?;
    ensure!(response.status == 200 && !response.body.is_empty(), "{}: {:.300}", response.status, response.body);
    assert_ne!(flush(&[entry(&"x".repeat(1_100_000))])?.status, 200);
    let records = read_partition(&cluster.open, "fluent-bit", 0)?;
    let expected = chunk.iter().map(|value| (Some(&br#""node-1""#[..]), Some(value.as_bytes())));
    ensure!(records.iter().map(|record| (record.key(), record.payload())).eq(expected), "other records were written");
    Ok(())
}

#[test]
#[ignore = "needs Go: make check-rest-proxy"]
fn confluents_go_sdk_writes_and_administers() -> Result<()> {
    let cluster = SecuredCluster::start(&["admin"])?;
    native::create_topic(&cluster.open, "lagging", 1, &[])?;
    odradek(&cluster.open, "produce lagging", "a\nb\nc\n")?;
    let reader = native::consumer(&cluster.open, "readers", &[])?;
    reader.subscribe(&["lagging"])?;
    let first = eventually(TIMEOUT, || reader.poll(TIMEOUT).context("no record"))??;
    reader.commit_message(&first, CommitMode::Sync)?;
    let proxy = cluster.start_proxy(&[])?;
    // The second round writes to a re-created topic.
    for prefix in ["/v3", "/kafka/v3"] {
        let mut command = Command::new("go");
        command.current_dir(checkout().join("tests/clients/go/rest"));
        command.args(["run", ".", &(proxy.api.url() + prefix), "admin", PASSWORD]);
        program::run("Confluent's SDK for Go", command)?;
        let records = read_partition(&cluster.open, "orders", 1)?;
        let values: [&[u8]; 3] = [br#"{"total":7}"#, b"\0\xff", b"a<b"];
        let expected = values.map(|value| json!({"key": b"key", "value": value, "headers": [["origin", b"go"]]}));
        assert_eq!(records.iter().map(to_json).collect::<Vec<_>>(), expected);
        assert_eq!(records[0].timestamp().to_millis(), Some(1_700_000_000_123));
        native::delete_topic(&cluster.open, "orders")?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Chromium and Node.js: make test-all"]
fn chromium_resumes_an_event_stream_and_other_origins_have_no_access() -> Result<()> {
    let mut results = tempfile::tempdir()?;
    let mut command = Command::new("node");
    command.arg("--test-reporter=spec").arg(checkout().join("tests/browser/rest-proxy.js"));
    command.env("ODRADEK_BIN", odradek_harness::program("odradek", "ODRADEK_BIN")?);
    command.env("ODRADEK_CHECK_RESULTS", results.path());
    let outcome = program::run("the check in Chromium", command);
    results.disable_cleanup(outcome.is_err());
    outcome.with_context(|| format!("the logs are in {}", results.path().display()))
}

fn run_schemathesis(options: &[&str]) -> Result<()> {
    let cluster = SecuredCluster::start(&[])?;
    odradek(&cluster.open, "group alter workers --set share.auto.offset.reset=earliest", "")?;
    let registry = RegistryProcess::start(&["-b", &cluster.open])?;
    let proxy = ProxyProcess::start(&["-b", &cluster.open, "--registry", &registry.api.url()])?;
    run_python("openapi_check.py", &[&[proxy.api.url().as_str()], options].concat())?;
    ensure!(!std::fs::read_to_string(proxy.process.log())?.contains("panicked"), "{}", proxy.process.log_tail());
    Ok(())
}

#[test]
#[ignore = "needs Python: make test-all"]
fn schemathesis_accepts_a_success_of_each_operation() -> Result<()> {
    run_schemathesis(&[])
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn schemathesis_finds_no_server_error_and_no_undocumented_response() -> Result<()> {
    // With several workers, the parser of Python 3.11 fails at random.
    run_schemathesis(&["--phases=coverage,fuzzing", "--max-examples=30", "--workers=1", "--warnings=off"])
}
