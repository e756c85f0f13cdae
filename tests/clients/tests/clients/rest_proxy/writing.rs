// SPDX-License-Identifier: Apache-2.0
//! Writes without schemas in all three APIs. librdkafka reads what is stored.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, TIMEOUT, eventually};
use rdkafka::message::{Headers as _, Message as _, OwnedMessage};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::cluster::{odradek, read_partition};

const V2: &str = "POST /topics/t";
const V3: &str = "POST /v3/clusters/any/topics/t/records";
const BATCH: &str = "POST /kafka/v3/clusters/any/topics/t/records:batch";
const PLAIN: &str = "POST /api/v1/topics/t/records";
const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const JSON: &str = "application/json";
const LINES: &str = "application/x-ndjson";
/// A tree of JSON would change each of these members.
const EXACT: &str = r#"{"z": 1234567890.1234567890123, "a":[10.10,1E400,"\u00e9}\"\\"],"a":-0}"#;

/// A cluster with the topic `t` of one partition.
fn start(options: &str) -> Result<(DevCluster, ProxyApi)> {
    let cluster = DevCluster::start(1, &[("auto.create.topics.enable", "false")])?;
    odradek(&cluster.bootstrap(), format!("topic create t --partitions 1 {options}").trim(), "")?;
    let api = cluster.rest_proxy();
    Ok((cluster, api))
}

fn post(api: &ProxyApi, request: &str, body: impl AsRef<[u8]>, status: u16) -> Result<Value> {
    let response = api.send(request, body)?;
    ensure!(response.status == status, "{request}: {} instead of {status}: {:.500}", response.status, response.body);
    Ok(response.json())
}

/// Key, value and sorted headers of each record.
fn stored(cluster: &DevCluster) -> Result<Vec<Value>> {
    let text = |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let describe = |record: &OwnedMessage| {
        let headers = record.headers().into_iter().flat_map(|headers| headers.iter());
        let headers: Value = headers.map(|header| (header.key, text(header.value))).collect();
        json!([text(record.key()), text(record.payload()), headers])
    };
    Ok(read_partition(&cluster.bootstrap(), "t", 0)?.iter().map(describe).collect())
}

fn string_record(text: &str) -> Value {
    json!({"value": {"type": "STRING", "data": text}})
}

#[test]
fn json_keeps_its_bytes_and_records_have_headers_and_timestamps() -> Result<()> {
    let (cluster, api) = start("--config retention.ms=-1")?;
    let headers = r#""headers":[{"key":"a","value":"MQ=="},{"name":"b","value":null}]"#;
    let body = format!(
        r#"{{"records":[{{"key":"k","value": {EXACT} ,"timestamp":1500,{headers}}},{{"key":1,"value":null}}]}}"#
    );
    let offsets = [0, 1].map(|offset| json!({"partition": 0, "offset": offset, "error_code": null, "error": null}));
    assert_eq!(post(&api, V2, body, 200)?, json!({"offsets": offsets, "key_schema_id": null, "value_schema_id": null}));
    let body = r#"{"key_schema":"","value_schema_id":0,"records":[{"key":"aw","value":""}]}"#;
    post(&api.with_type(BINARY), "POST /topics/t/partitions/0", body, 200)?;
    let text = api.with_type("application/vnd.kafka.text.v2+json; charset=utf-8");
    post(&text, "POST /topics/t?async=true", r#"{"records":[{"value":"\u00e9\n"}]}"#, 204)?;
    let parts = format!(r#""key":{{"type":"BINARY","data":"aw=="}},"value":{{"data":{EXACT},"type":"JSON"}}"#);
    let reply = post(&api, V3, format!(r#"{{{parts},{headers},"timestamp":"1970-01-01T01:00:02.5+01:00"}}"#), 200)?;
    let expected = json!({
        "error_code": 200, "cluster_id": reply["cluster_id"].as_str().context("no id")?, "topic_name": "t",
        "partition_id": 0, "offset": 4, "timestamp": "1970-01-01T00:00:02.5Z",
        "key": {"type": "BINARY", "size": 1}, "value": {"type": "JSON", "size": EXACT.len()},
    });
    assert_eq!(reply, expected);

    let headers = json!({"a": "1", "b": null});
    let expected =
        json!([["\"k\"", EXACT, headers], ["1", null, {}], ["k", "", {}], [null, "é\n", {}], ["k", EXACT, headers]]);
    assert_eq!(json!(stored(&cluster)?), expected);
    let records = read_partition(&cluster.bootstrap(), "t", 0)?;
    assert_eq!([0, 4].map(|offset| records[offset].timestamp().to_millis()), [Some(1500), Some(2500)]);
    let reader = api.with_header("Accept: application/vnd.kafka.json.v2+json");
    let read = reader.send("GET /topics/t/partitions/0/records?offset=0", "")?.body;
    assert!(read.contains(EXACT) && read.contains(r#"{"key":"a","name":"a","value":"MQ=="}"#), "{read}");
    Ok(())
}

#[test]
fn a_wrong_request_names_its_record_and_writes_nothing() -> Result<()> {
    let (cluster, api) = start("")?;
    let second = |record: &str| format!(r#"{{"records":[{{"value":"AA=="}},{record}]}}"#);
    let entry = |entry: &str| format!(r#"{{"entries":[{{"id":"a"}},{entry}]}}"#);
    for (request, media_type, body, code, words) in [
        (V2, BINARY, second(r#"{"value":"?"}"#), 42203, "record 1: value"),
        (V2, JSON, second(r#"{"value":1,"partition":1}"#), 40402, "record 1"),
        (V2, JSON, second(r#"{"value":1,"timestamp":-5}"#), 422, "record 1"),
        (V2, JSON, second(r#"{"value":1,"headers":[{}]}"#), 422, "record 1: headers: header 0"),
        (V2, JSON, second(r#"{"key":1,"values":1}"#), 422, "record 1"),
        (V2, JSON, second(r#"{"value":01}"#), 400, "column"),
        (V2, JSON, second(r#"{"value":"\x"}"#), 400, "column"),
        (V2, JSON, second("{}") + "]", 400, "column"),
        (V2, JSON, second(&vec!["{}"; 50_000].join(",")), 413, "split"),
        (V2, "text/plain", second("{}"), 415, "Content-Type"),
        ("POST /topics/missing", JSON, second("{}"), 40401, "missing"),
        (V3, JSON, r#"{"value":{"type":"STRING","data":1}}"#.into(), 400, "value"),
        (V3, JSON, "{} trailing".into(), 400, "column"),
        (V3, JSON, second("{}"), 400, "records: unknown field"),
        (V3, JSON, r#"{"value":{"type":"JSON","data":1,"schemaId":1}}"#.into(), 400, "schemaId: unknown field"),
        (V2, JSON, second(r#"{"value":1,"partition_id":0}"#), 422, "partition_id: unknown field"),
        (V2, JSON, r#"{"value_schema_id":1,"records":[{"value":1}]}"#.into(), 422, "Content-Type"),
        ("POST /topics/t?async=yes", JSON, second("{}"), 400, "async"),
        (BATCH, JSON, entry(r#"{"id":"a"}"#), 42208, "record 1"),
        (BATCH, JSON, entry(r#"{"id":"b","partition_id":7}"#), 40402, "record 1"),
        (PLAIN, LINES, "1\n\n{\n".into(), 400, "record 1 (line 3)"),
        (PLAIN, "application/cloudevents-batch+json", "[{},1]".into(), 400, "record 1"),
        // Each line would repeat the key.
        (&format!("{PLAIN}?key={}", "k".repeat(5000)), LINES, "1\n".repeat(7000), 413, "memory"),
    ] {
        let error = post(&api.with_type(media_type), request, body, if code > 999 { code / 100 } else { code })?;
        let [number, text] = if request.starts_with(PLAIN) { ["status", "detail"] } else { ["error_code", "message"] };
        let message = error[text].as_str().unwrap_or_default();
        assert!(error[number] == code && message.contains(words), "{code} {words}: {error}");
        assert!(message.ends_with("nothing was written; do not retry unchanged"), "{message}");
    }
    post(&api.with_header("Content-Encoding: br"), PLAIN, "x", 415)?;
    assert_eq!(post(&api, PLAIN, "first", 200)?["offset"], 0);
    assert_eq!(stored(&cluster)?.len(), 1);
    Ok(())
}

#[test]
fn a_record_that_the_broker_refuses_never_gets_status_200() -> Result<()> {
    let (cluster, api) = start("--config cleanup.policy=compact --config max.message.bytes=2000")?;
    let large = "x".repeat(3000);
    for (refused, status) in [(json!({"value": 0}), 400), (json!({"key": 0, "value": large}), 413)] {
        let body = json!({"records": [{"key": 1, "value": 1}, refused, {"key": 2, "value": 2}]});
        let error = post(&api, V2, body.to_string(), status)?;
        assert_eq!([0, 1, 2].map(|index| error["offsets"][index]["offset"].is_i64()), [true, false, true], "{error}");
        assert_eq!(error["offsets"][1]["error_code"], error["error_code"]);
        assert!(error["message"].as_str().is_some_and(|text| text.starts_with("record 1:")), "{error}");
    }
    assert_eq!(post(&api, V3, string_record("no key").to_string(), 400)?["error_code"], 40002);
    assert_eq!(post(&api, &format!("{PLAIN}?key=k"), &large, 413)?["offsets"][0]["status"], 413);
    let reply = post(&api, BATCH, r#"{"entries":[{"id":"a"},{"id":"b","key":{"type":"JSON","data":3}}]}"#, 207)?;
    assert!(reply["failures"][0]["id"] == "a" && reply["successes"][0]["id"] == "b", "{reply}");

    let strimzi = ProxyProcess::start(&["-b", &cluster.bootstrap(), "--dialect", "strimzi"])?;
    let offsets = &post(&strimzi.api, V2, r#"{"records":[{"key":4,"value":4},{"value":0}]}"#, 400)?["offsets"];
    assert!(offsets[0] == json!({"partition": 0, "offset": 5}) && offsets[1]["error_code"] == 400, "{offsets}");
    let keys: Value = stored(&cluster)?.iter().map(|record| record[0].clone()).collect();
    assert_eq!(keys, json!(["1", "2", "1", "2", "3", "4"]));
    Ok(())
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn a_write_without_enough_replicas_asks_for_a_retry() -> Result<()> {
    let cluster = DevCluster::start(3, &[])?;
    odradek(&cluster.bootstrap(), "topic create t --partitions 1 --config min.insync.replicas=3", "")?;
    let (api, body) = (cluster.rest_proxy().with_timeout(Duration::from_mins(2)), r#"{"records":[{"value":1}]}"#);
    post(&api, V2, body, 200)?;
    cluster.kill(2)?;
    let response = api.send(V2, body)?;
    assert!(response.status == 503 && response.header("retry-after").is_some(), "{}{}", response.head, response.body);
    assert!(response.json()["offsets"][0]["error"].as_str().is_some_and(|text| text.ends_with("retry later")));
    Ok(())
}

#[test]
fn a_stream_replies_to_each_record_in_order_while_it_goes_on() -> Result<()> {
    let (cluster, api) = start("")?;
    let mut stream = api.with_header("Expect: 100-continue").connect()?;
    stream.write_head(V3, "Transfer-Encoding: chunked")?;
    assert_eq!(stream.read_head()?.status, 100);
    let mut values = vec!["}\"é\\".to_owned(), "x".repeat(300_000)];
    string_record(&values[0]).to_string().bytes().try_for_each(|byte| stream.write_chunk(&[byte]))?;
    assert_eq!(stream.read_head()?.status, 200);
    let mut exchange = |text: &str| -> Result<Value> {
        stream.write_chunk(text.as_bytes())?;
        Ok(stream.read_line()?.context("the stream has ended")?.parse()?)
    };
    assert_eq!(exchange("\n")?["offset"], 0);
    assert_eq!(exchange(r#"{"value":{"type":"BINARY","data":"?"}}"#)?["error_code"], 400);
    assert_eq!(exchange(r#"{"partition_id":1}"#)?["error_code"], 40402);
    assert_eq!(exchange(&string_record(&values[1]).to_string())?["offset"], 1);
    assert_eq!(exchange(&format!("{{oops}}{}", string_record("behind wrong syntax")))?["error_code"], 400);
    assert_eq!(stream.read_line()?, None);

    // More records than may be pending, and the last one is cut off.
    values.extend((2..5000).map(|number| number.to_string()));
    let body: String = values[2..].iter().map(|value| string_record(value).to_string()).collect();
    let replies = api.send(V3, body + "{")?.body.lines().map(str::parse).collect::<Result<Vec<Value>, _>>()?;
    assert!(replies.len() == 4999 && replies[4998]["error_code"] == 400, "{:?}", replies.last());
    assert!(replies.iter().zip(2..5000).all(|(reply, offset)| reply["offset"] == offset));
    assert!(stored(&cluster)?.iter().map(|record| &record[1]).eq(&values));
    Ok(())
}

#[test]
fn the_body_is_the_value_and_no_secret_is_stored() -> Result<()> {
    let (cluster, api) = start("")?;
    let webhook = api.with_password("me", "secret").with_header("Cookie: a=secret").with_header("traceparent: 00-1");
    let reply = post(&webhook.with_type("text/x; a=B"), &format!("{PLAIN}?key=a%2Fb"), "two\nlines", 200)?;
    assert_eq!(reply, json!({"topic": "t", "partition": 0, "offset": 0, "offsets": [{"partition": 0, "offset": 0}]}));
    assert_eq!(post(&api.with_type(LINES), PLAIN, format!("{EXACT}\r\n\n2"), 200)?["offsets"][1]["offset"], 2);
    let binary = api.with_type(LINES).with_header("Ce-Id: 100%").with_header("ce-partitionkey: %E2%82%AC+1");
    post(&binary, PLAIN, "1\n2", 200)?;
    let (event, structured) =
        (r#"{"data": {"partitionkey":1.10}, "partitionkey":"p"}"#, "application/cloudevents+json");
    post(&api.with_type(structured), PLAIN, event, 200)?;
    let batch = api.with_type("application/cloudevents-batch+json");
    post(&batch, PLAIN, format!("[{event}, {{}}]"), 200)?;
    assert_eq!(post(&batch, PLAIN, "[]", 200)?["offsets"], json!([]));
    post(&api.without_header("Content-Type"), PLAIN, "", 200)?;
    let expected = json!([
        ["a/b", "two\nlines", {"content-type": "text/x; a=B", "traceparent": "00-1"}],
        [null, EXACT, {"content-type": JSON}],
        [null, "2", {"content-type": JSON}],
        ["€+1", "1\n2", {"content-type": LINES, "ce_id": "100%", "ce_partitionkey": "€+1"}],
        ["p", event, {"content-type": structured}],
        ["p", event, {"content-type": structured}],
        [null, "{}", {"content-type": structured}],
        [null, "", {}],
    ]);
    assert_eq!(json!(stored(&cluster)?), expected);
    Ok(())
}

#[test]
fn each_api_takes_gzip_up_to_the_size_of_a_body() -> Result<()> {
    let (cluster, api) = start("")?;
    let (api, file) = (api.with_header("Content-Encoding: gzip"), cluster.folder().join("body"));
    let gzip = |text: &str| -> Result<Vec<u8>> {
        std::fs::write(&file, text)?;
        Ok(Command::new("gzip").arg("-c").arg(&file).output()?.stdout)
    };
    let bomb = gzip(&" ".repeat(9 << 20))?;
    for (request, text) in [(V2, r#"{"records":[{"value":1}]}"#), (V3, &string_record("1").to_string()), (PLAIN, "1")] {
        let body = gzip(text)?;
        post(&api, request, &body, 200)?;
        post(&api, request, &body[..body.len() - 1], 400)?;
        post(&api, request, &bomb, 413)?;
    }
    assert!(stored(&cluster)?.iter().map(|record| &record[1]).eq(["1"; 3]));
    Ok(())
}

#[test]
fn a_caller_that_leaves_after_the_status_loses_no_record() -> Result<()> {
    let (cluster, api) = start("")?;
    for _ in 0..10 {
        let mut chunked = api.connect()?;
        chunked.write_head(V3, "Transfer-Encoding: chunked")?;
        chunked.write_chunk(string_record(&"x".repeat(30_000)).to_string().as_bytes())?;
        chunked.write_chunk(b"")?;
        assert_eq!(chunked.read_head()?.status, 200);
    }
    let mut many = api.connect()?;
    many.write_request(V3, "{}".repeat(6000).as_bytes())?;
    assert_eq!(many.read_head()?.status, 200);
    drop(many);
    eventually(TIMEOUT, || {
        let offsets = api.get("/topics/t/partitions/0/offsets")?;
        ensure!(offsets["end_offset"] == 6010, "{offsets}");
        Ok(())
    })?;
    cluster.stop().map(drop)
}

#[test]
fn after_a_stop_a_slow_reader_has_the_reply_to_each_written_record() -> Result<()> {
    let (cluster, _) = start("")?;
    let mut proxy = ProxyProcess::start(&["-b", &cluster.bootstrap()])?;
    let mut socket = TcpStream::connect(proxy.api.address)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    // More replies than the socket of the reader holds.
    let records = "{}".repeat(0x1000);
    write!(socket, "{V3} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n2000\r\n{records}\r\n")?;
    socket.read_exact(&mut [0])?;
    proxy.process.signal(Signal::TERM)?;
    // The stream ends after 1 s and discards input for 2 s; the connection does so for 5 s.
    let stopped = Instant::now();
    while stopped.elapsed() < Duration::from_secs(5) {
        socket.write_all(b"2\r\n{}\r\n")?;
        std::thread::sleep(Duration::from_millis(100));
    }
    let mut replies = String::new();
    socket.read_to_string(&mut replies)?;
    drop(socket);
    assert!(replies.contains("this proxy stops") && proxy.process.wait(TIMEOUT)?.success());
    assert_eq!(replies.matches(r#""error_code":200"#).count(), stored(&cluster)?.len());
    Ok(())
}

#[test]
fn records_that_grow_by_their_schema_wait_for_a_paused_broker() -> Result<()> {
    let (cluster, _) = start("")?;
    let proxy = ProxyProcess::start(&["-b", &cluster.bootstrap(), "--registry", &cluster.registry().url()])?;
    let field = json!({"name": "a", "type": "string", "default": "x".repeat(100_000)});
    let schema = json!({"type": "record", "name": "Large", "fields": [field]});
    let first = proxy.api.succeed(V3, &json!({"value": {"type": "AVRO", "schema": schema, "data": {}}}))?;
    let record = json!({"value": {"schema_id": first["value"]["schema_id"], "data": {}}});
    proxy.api.succeed(V3, &record)?;
    cluster.process.signal(Signal::STOP)?;
    let mut stream = proxy.api.connect()?;
    stream.write_request(V3, record.to_string().repeat(400).as_bytes())?;
    let filled = eventually(TIMEOUT, || {
        let used = proxy.metric("odradek_rest_proxy_limit_used{limit=\"records\"}")? as usize;
        ensure!(used > 63 << 20, "records count with {used} bytes");
        Ok(())
    });
    cluster.process.signal(Signal::CONT)?;
    filled?;
    assert_eq!(stream.read_response()?.body.matches(r#""error_code":200"#).count(), 400);
    Ok(())
}
