// SPDX-License-Identifier: Apache-2.0
//! Records by offset, and server-sent events.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, HttpConnection, ProxyApi, ProxyProcess, RegistryProcess, TIMEOUT, ports};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek};

/// A stream of the topic `t`, which keeps the last id as a browser does.
struct Stream {
    connection: HttpConnection,
    id: String,
}

impl Stream {
    fn open(api: &ProxyApi, query: &str) -> Result<Self> {
        let mut connection = api.events(&format!("/api/v1/topics/t/events?{query}"))?;
        let first = connection.read_event()?.context("no first event")?;
        Ok(Self { connection, id: first.id.context(first.data)? })
    }

    fn resume(self, api: &ProxyApi, query: &str) -> Result<Self> {
        Self::open(&api.with_header(&format!("Last-Event-ID: {}", self.id)), query)
    }

    /// The data of the next event, which must have this name. Passes over `position`.
    fn expect(&mut self, wanted: &str) -> Result<Value> {
        loop {
            let event = self.connection.read_event()?.context("the stream has ended")?;
            self.id = event.id.unwrap_or(self.id.clone());
            let name = event.name.as_deref().unwrap_or("message");
            if name == wanted {
                return Ok(serde_json::from_str(&event.data)?);
            }
            ensure!(name == "position", "{name} instead of {wanted}: {}", event.data);
        }
    }

    fn value(&mut self) -> Result<Value> {
        Ok(self.expect("message")?["value"].take())
    }
}

fn start(brokers: u16, partitions: u32) -> Result<(DevCluster, ProxyApi, String)> {
    let cluster = DevCluster::start(brokers, &[("transaction.state.log.num.partitions", "1")])?;
    let (api, bootstrap) = (cluster.rest_proxy(), cluster.bootstrap());
    odradek(&bootstrap, &format!("topic create t --partitions {partitions} --replicas {brokers}"), "")?;
    Ok((cluster, api, bootstrap))
}

fn values(records: &Value) -> Value {
    records.as_array().into_iter().flatten().map(|record| record["value"].clone()).collect()
}

#[test]
fn a_filter_waits_for_the_registry_and_reports_what_it_cannot_decode() -> Result<()> {
    let (_cluster, _, bootstrap) = start(1, 1)?;
    let mut registry = RegistryProcess::start(&["-b", &bootstrap])?;
    registry.api.register("t-value", "JSON", "{}")?;
    registry.process.kill();
    // The second record has an unknown id.
    odradek(&bootstrap, "produce t", "\0\0\0\0\x01{\"n\":1}\n\0\0\0\0\x63{\"n\":2}\n\0\0\0\0\x01{\"n\":3}\n")?;
    let proxy = ProxyProcess::start(&["-b", &bootstrap, "--registry", &registry.api.url()])?;
    let path = "/api/v1/topics/t/partitions/0/records?waitMs=20000&filter=value.n%3E0";
    let mut stream = Stream::open(&proxy.api, "from=beginning&filter=value.n%3E0")?;
    assert_eq!(proxy.api.send(&format!("GET {path}"), "")?.status, 503);

    registry.restart()?;
    assert_eq!(stream.value()?, r#"{"n":1}"#);
    let skipped = stream.expect("skipped")?;
    assert_eq!(json!([skipped["from"], skipped["to"], stream.value()?]), json!([1, 2, r#"{"n":3}"#]));
    assert_eq!(proxy.api.get(&format!("{path}&from=1"))?["skipped"], json!([skipped]));

    // A record that uses an id before its registration does not hide later records.
    odradek(&bootstrap, "produce t", "\0\0\0\0\x02{\"n\":4}\n")?;
    stream.expect("skipped")?;
    assert_eq!(registry.api.register("other", "JSON", r#"{"type":"object"}"#)?, 2);
    odradek(&bootstrap, "produce t", "\0\0\0\0\x02{\"n\":5}\n")?;
    assert_eq!(stream.value()?, r#"{"n":5}"#);
    Ok(())
}

#[test]
fn v2_reads_by_offset_up_to_a_record_that_is_not_json() -> Result<()> {
    let (_cluster, api, bootstrap) = start(1, 1)?;
    odradek(&bootstrap, "produce t -z zstd", "10.10\n2\nbroken\n4\n")?;
    let path = "/topics/t/partitions/0/records?timeout=0&offset";
    assert_eq!(values(&api.get(&format!("{path}=1&max_bytes=1"))?), json!(["Mg=="]));
    let api = api.with_header("Accept: application/vnd.kafka.json.v2+json");
    let first = api.send(&format!("GET {path}=0"), "")?;
    assert!(first.body.contains(":10.10,") && values(&first.json()) == json!([10.1, 2]), "{}", first.body);
    assert_eq!(values(&api.get(&format!("{path}=3"))?), json!([4]));
    assert_eq!(api.get(&format!("{path}=4"))?, json!([]));
    odradek(&bootstrap, "produce t", "5")?;
    assert_eq!(values(&api.get(&format!("{path}=4"))?), json!([5]));
    for (topic, partition, offset, code) in
        [("t", 0, 2, 40601), ("t", 0, 9, 40002), ("t", 1, 0, 40402), ("u", 0, 0, 40401)]
    {
        let error = api.send(&format!("GET /topics/{topic}/partitions/{partition}/records?offset={offset}"), "")?;
        assert_eq!(error.json()["error_code"], code, "{}", error.body);
    }
    Ok(())
}

#[test]
fn pages_have_committed_records_that_match() -> Result<()> {
    let (_cluster, api, bootstrap) = start(1, 1)?;
    let producer: BaseProducer = native::configuration(&bootstrap).set("transactional.id", "x").create()?;
    producer.init_transactions(TIMEOUT)?;
    producer.begin_transaction()?;
    producer.send(BaseRecord::<str, _>::to("t").payload("aborted")).map_err(|(error, _)| error)?;
    producer.flush(TIMEOUT)?;
    producer.abort_transaction(TIMEOUT)?;
    let mut stream = Stream::open(&api, "from=beginning&filter=-b1")?;
    // The position moves over the marker.
    stream.expect("position")?;
    odradek(&bootstrap, "produce t", "a1\nb1\na2\nb2\n")?;
    assert_eq!([stream.value()?, stream.value()?], ["a1", "a2"]);
    let path = "/api/v1/topics/t/partitions/0/records";
    for (query, expected) in [
        ("limit=2", json!([["a1", "b1"], 4])),
        ("from=-1", json!([["b2"], 6])),
        ("filter=value~%5Ea", json!([["a1", "a2"], 6])),
        ("filter=nothing", json!([[], 6])),
    ] {
        let page = api.get(&format!("{path}?{query}"))?;
        assert_eq!(json!([values(&page["records"]), page["next"]]), expected, "{query}");
    }
    for query in ["from=7", "from=soon", "filter=value~(", "limit=0"] {
        assert_eq!(api.send(&format!("GET {path}?{query}"), "")?.status, 400, "{query}");
    }
    let mut waiting = api.connect()?;
    waiting.write_request(&format!("GET {path}?from=6&waitMs=20000"), b"")?;
    odradek(&bootstrap, "produce t", "late")?;
    assert_eq!(values(&waiting.read_response()?.json()["records"]), json!(["late"]));
    Ok(())
}

#[test]
fn a_stream_continues_on_another_replica_through_all_changes_of_its_topic() -> Result<()> {
    let (_cluster, api, bootstrap) = start(1, 2)?;
    let run = |words, input| odradek(&bootstrap, words, input);
    run("produce t -p 0", "old")?;
    let mut other = ProxyProcess::start(&["-b", &bootstrap])?;
    let stream = Stream::open(&api, "")?;
    run("produce t -p 1", "a\nb")?;
    let mut stream = stream.resume(&other.api, "from=end")?;
    assert_eq!(stream.value()?, "a");
    let mut stream = stream.resume(&api, "")?;
    assert_eq!(stream.value()?, "b");

    run("topic alter t --partitions 3", "")?;
    run("produce t -p 2", "in a new partition")?;
    assert_eq!(stream.value()?, "in a new partition");
    assert_eq!(Stream::open(&api, "partition=2&from=0")?.resume(&api, "partition=2")?.value()?, "in a new partition");

    run("produce t -p 0", "deleted\nkept")?;
    run("topic trim t --partition 0 --before 2 --yes", "")?;
    let mut stream = stream.resume(&other.api, "")?;
    let skipped = stream.expect("skipped")?;
    assert_eq!(json!([skipped["from"], skipped["to"], stream.value()?]), json!([1, 2, "kept"]));

    run("topic delete t --yes", "")?;
    assert_eq!(stream.expect("problem")?["status"], 404);
    let stream = stream.resume(&api, "")?;
    run("topic create t --partitions 1", "")?;
    run("produce t", "0\n1\n2\n3")?;
    let mut stream = stream.resume(&other.api, "")?;
    stream.expect("reset")?;
    assert_eq!(stream.value()?, "0");

    assert!(other.process.terminate(TIMEOUT)?.0.success());
    // A response that is cut off is an error.
    while stream.connection.read_event()?.is_some() {}
    Ok(())
}

#[test]
fn many_partitions_have_no_gap_after_a_break_or_the_loss_of_a_broker() -> Result<()> {
    let (cluster, api, bootstrap) = start(3, 33)?;
    let lines = (0..1000).map(|key| format!("{key}:{key:0200}")).collect::<Vec<_>>().join("\n");
    let (mut stream, mut ends) = (Stream::open(&api, "")?, BTreeMap::new());
    let mut read_until = |stream: &mut Stream, total: i64| {
        while ends.values().sum::<i64>() < total {
            let record = stream.expect("message")?;
            let end = ends.entry(record["partition"].as_i64()).or_insert(0);
            let offset = record["offset"].as_i64().context("no offset")?;
            ensure!(offset <= *end, "a gap before {record}");
            *end += i64::from(offset == *end);
        }
        Ok(())
    };
    odradek(&bootstrap, "produce t --key-separator :", &lines)?;
    read_until(&mut stream, 500)?;
    let mut stream = stream.resume(&api, "")?;
    read_until(&mut stream, 1000)?;
    cluster.kill(1)?;
    odradek(&bootstrap, "produce t --key-separator :", &lines)?;
    read_until(&mut stream, 2000)?;
    stream.expect("position")?;
    odradek(&bootstrap, "produce t", "last")?;
    assert_eq!(stream.resume(&api, "")?.value()?, "last");
    Ok(())
}

#[test]
fn a_batch_that_expands_beyond_the_limit_is_named_and_its_neighbours_arrive() -> Result<()> {
    let (_cluster, api, bootstrap) = start(1, 1)?;
    let producer =
        native::RecordingProducer::new(&bootstrap, &[("compression.type", "zstd"), ("message.max.bytes", "30000000")])?;
    for size in [1 << 20, 20 << 20, 1] {
        producer.send("t", 0, b"", &vec![b'x'; size])?;
        producer.flush()?;
    }
    let mut stream = Stream::open(&api, "from=beginning")?;
    assert_eq!(stream.value()?.as_str().map(str::len), Some(1 << 20));
    assert_eq!(json!([stream.expect("skipped")?["from"], stream.value()?]), json!([1, "x"]));
    let error = api.send("GET /topics/t/partitions/0/records?offset=1", "")?;
    assert!(error.status == 422 && error.body.contains("continue at offset 2"), "{}", error.body);
    Ok(())
}

#[test]
fn only_an_event_source_gets_status_200_while_the_brokers_are_down() -> Result<()> {
    let [port] = ports::free()?;
    let proxy = ProxyProcess::start(&["-b", &format!("127.0.0.1:{port}")])?;
    let request = "GET /api/v1/topics/t/events";
    assert_eq!(proxy.api.send(request, "")?.status, 503);
    let browser = proxy.api.with_header("Accept: text/event-stream");
    let response = browser.send(request, "")?;
    assert!(response.status == 200 && response.body.starts_with("retry: 1000\nevent: problem\n"), "{}", response.body);
    assert_eq!(browser.with_header("Last-Event-ID: 7").send(request, "")?.status, 400);
    Ok(())
}

#[test]
fn a_stream_needs_read_until_its_end() -> Result<()> {
    let cluster = SecuredCluster::start(&["alice"])?;
    odradek(&cluster.open, "produce t --create", "secret")?;
    cluster.allow("alice", "write --topic t")?;
    let proxy = cluster.start_proxy(&[])?;
    let api = proxy.api.with_password("alice", PASSWORD);
    assert_eq!(api.get("/topics/t")?["configs"], json!({}));
    assert_eq!(api.send("GET /api/v1/topics/t/events", "")?.status, 403);
    cluster.allow("alice", "read --topic t")?;
    let mut stream = Stream::open(&api, "from=beginning")?;
    assert_eq!(stream.value()?, "secret");
    cluster.allow("alice", "read --topic t --deny")?;
    assert_eq!(stream.expect("problem")?["status"], 403);
    Ok(())
}
