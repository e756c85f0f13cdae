// SPDX-License-Identifier: Apache-2.0
//! Avro, JSON Schema and Protobuf in both directions, with Confluent's serialisers on the other side.

use std::process::Command;

use anyhow::Result;
use odradek_harness::{DevCluster, ProxyApi, RegistryProcess, checkout, jars};
use rdkafka::Message as _;
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek, read_partition};
use crate::registry::clients::versions::{Kind, Version};
use crate::registry::program;

const PAYMENT: &str = r#"{"type": "record", "name": "shop.Payment", "fields": [
    {"name": "note", "type": ["null", {"type": "map", "values": "string"}, "string"], "default": null},
    {"name": "sum", "type": {"type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 2}}]}"#;

fn in_format(api: &ProxyApi, format: &str) -> ProxyApi {
    let media_type = format!("application/vnd.kafka.{format}.v2+json");
    api.with_type(&media_type).with_header(&format!("Accept: {media_type}"))
}

/// The values from an offset on, or the code of the error.
fn read(api: &ProxyApi, topic: &str, offset: i64) -> Result<Value> {
    let request = format!("GET /topics/{topic}/partitions/0/records?offset={offset}&timeout=20000");
    Ok(match api.call(&request, &Value::Null)?.1 {
        Value::Array(records) => records.iter().map(|record| record["value"].clone()).collect(),
        error => error["error_code"].clone(),
    })
}

/// The stored values without the ids of their schemas.
fn payloads(cluster: &DevCluster, topic: &str) -> Result<Vec<Vec<u8>>> {
    let records = read_partition(&cluster.bootstrap(), topic, 0)?;
    Ok(records.iter().filter_map(|record| Some(record.payload()?[5..].to_vec())).collect())
}

fn start() -> Result<(DevCluster, ProxyApi)> {
    let cluster = DevCluster::start(1, &[("num.partitions", "1")])?;
    let api = cluster.rest_proxy();
    Ok((cluster, api))
}

/// `crate::registry::clients` describes the requests to the program.
fn exchange_records(mut client: Command) -> Result<()> {
    let (cluster, api) = start()?;
    std::fs::write(cluster.folder().join("order.proto"), Kind::Protobuf.schema(Version::First, ""))?;
    let mut protoc = Command::new(jars::registry_python()?);
    protoc.args(["-m", "grpc_tools.protoc", "-I.", "order.proto", "-oorder.pb"]).current_dir(cluster.folder());
    program::run("protoc", protoc)?;
    let formats = [(Kind::Avro, "avro"), (Kind::Json, "jsonschema"), (Kind::Protobuf, "protobuf")];
    let (descriptors, mut requests) = (cluster.folder().join("order.pb"), Vec::new());
    for (kind, name) in formats {
        let (schema, format) = (kind.schema(Version::First, ""), kind.format());
        let [ours, theirs] = ["proxy", "client"].map(|writer| kind.value(Version::First, writer));
        let body = json!({"value_schema": schema, "records": [{"value": ours}]});
        in_format(&api, name).succeed(&format!("POST /topics/{name}"), &body)?;
        let stored = read_partition(&cluster.bootstrap(), name, 0)?;
        requests
            .push(json!({"topic": name, "format": format, "descriptors": descriptors, "bytes": stored[0].payload()}));
        let topic = format!("{name}-back");
        requests.push(
            json!({"topic": topic, "format": format, "descriptors": descriptors, "schema": schema, "value": theirs}),
        );
    }
    client.args([&cluster.registry().url(), "any", "any"]);
    let mut responses = program::ask("serialisers", client, &requests)?.into_iter();
    for (kind, name) in formats {
        assert_eq!(responses.next(), Some(kind.value(Version::First, "proxy")), "{name}");
        let bytes: Vec<u8> = serde_json::from_value(responses.next().into())?;
        api.send(&format!("POST /api/v1/topics/{name}-back/records"), bytes)?;
        let values = read(&in_format(&api, name), &format!("{name}-back"), 0)?;
        assert_eq!(values, json!([kind.value(Version::First, "client")]), "{name}");
    }
    Ok(())
}

#[test]
#[ignore = "needs Python: make test-all"]
fn the_proxy_and_confluents_python_serialisers_read_each_other() -> Result<()> {
    let mut python = Command::new(jars::registry_python()?);
    python.arg(checkout().join("tests/clients/python/registry_client.py"));
    exchange_records(python)
}

#[test]
#[ignore = "needs Node.js: make check-rest-proxy"]
fn the_proxy_and_confluents_javascript_serialisers_read_each_other() -> Result<()> {
    let mut node = Command::new("node");
    node.arg(checkout().join("tests/clients/node/registry-client.js")).arg("confluent");
    node.env("NODE_PATH", jars::registry_node_modules()?);
    exchange_records(node)
}

#[test]
fn avro_takes_plain_unions_and_decimals_and_returns_its_json_encoding() -> Result<()> {
    let (cluster, api) = start()?;
    let avro = in_format(&api, "avro");
    // 0.49 is the byte 49, which is the character 1.
    let standard = json!({"note": {"string": "a"}, "sum": "1"});
    let values = [standard.clone(), json!({"note": "a", "sum": 0.49}), json!({"sum": -0.01}), Value::Null];
    let body = json!({"value_schema": PAYMENT, "records": values.map(|value| json!({"value": value}))});
    let id = &avro.succeed("POST /topics/t", &body)?["value_schema_id"];
    for (body, code) in [
        (json!({"value_schema_id": id, "records": [{"value": standard}, {"value": {"sum": "12.50"}}]}), 42203),
        (json!({"value_schema_id": id, "records": [{"value": standard}, {"value": {"sum": 0.001}}]}), 42203),
        (json!({"value_schema_id": id, "records": [{"value": standard}, {"key": 1}]}), 42201),
        (json!({"records": [{"value": standard}]}), 42202),
        (json!({"value_schema_id": 999, "records": [{"value": standard}]}), 42205),
        (json!({"value_schema": "\"int\"", "records": [{"value": 1}]}), 42205),
    ] {
        assert_eq!(avro.call("POST /topics/t", &body)?.1["error_code"], code, "{body}");
    }
    assert_eq!(payloads(&cluster, "t")?, [&b"\x04\x02a\x021"[..], b"\x04\x02a\x021", b"\0\x02\xff"]);
    api.send("POST /api/v1/topics/t/records", "no schema")?;
    assert_eq!(read(&avro, "t", 0)?, json!([standard, standard, {"note": null, "sum": "ÿ"}, null]));
    assert_eq!(read(&avro, "t", 4)?, 40601);
    let plain = "POST /api/v1/topics/t/records?valueSchema=latest&key=plain";
    assert_eq!(api.call(plain, &json!({"sum": "12"}))?.0, 422);
    api.succeed(plain, &json!({"note": "a", "sum": 0.49}))?;
    assert_eq!(read(&avro, "t", 5)?, json!([standard]));
    let own = api.get("/api/v1/topics/t/partitions/0/records?from=5&waitMs=20000")?;
    assert_eq!(own["records"][0]["value"], r#"{"note":"a","sum":0.49}"#);

    let field = json!({"name": "a", "type": "string", "default": "x".repeat(100_000)});
    let schema = json!({"type": "record", "name": "Large", "fields": [field]});
    let expanding = json!({"value_schema": schema, "records": vec![json!({"value": {}}); 1000]});
    assert_eq!(avro.call("POST /topics/large", &expanding)?.0, 413);
    Ok(())
}

#[test]
fn v3_selects_schemas_by_text_id_version_and_strategy() -> Result<()> {
    let (cluster, api) = start()?;
    let write = |topic: &str, value: &Value| {
        api.call(&format!("POST /v3/clusters/c/topics/{topic}/records"), &json!({"value": value}))
    };
    for (mut value, subject) in [
        (json!({"type": "AVRO", "schema": PAYMENT}), "t-value"),
        (json!({"type": "AVRO", "schema": PAYMENT, "subject_name_strategy": "RECORD_NAME"}), "shop.Payment"),
        (json!({"type": "AVRO", "schema": PAYMENT, "subject_name_strategy": "TOPIC_RECORD_NAME"}), "t-shop.Payment"),
        (json!({}), "t-value"),
        (json!({"schema_id": 1, "subject_name_strategy": "RECORD_NAME"}), "shop.Payment"),
        (json!({"schema_version": 1, "subject": "shop.Payment"}), "shop.Payment"),
    ] {
        value["data"] = json!({"sum": 1});
        let expected = json!({"type": "AVRO", "subject": subject, "schema_id": 1, "schema_version": 1, "size": 8});
        let (_, reply) = write("t", &value)?;
        assert_eq!(reply["value"], expected, "{value}: {reply}");
    }
    assert_eq!(write("t", &json!({"type": "PROTOBUF", "data": {}}))?.1["error_code"], 42205);

    let schema = r#"syntax = "proto3"; message A { int64 order_id = 1; }"#;
    write("p", &json!({"type": "PROTOBUF", "schema": schema, "data": {"order_id": 7}}))?;
    assert_eq!(read(&in_format(&api, "protobuf"), "p", 0)?, json!([{"orderId": "7"}]));

    assert_eq!(write("j", &json!({"data": []}))?.1["error_code"], 42205);
    cluster.registry().register("j-value", "JSON", r#"{"type":"array"}"#)?;
    assert_eq!(write("j", &json!({"data": {}}))?.1["error_code"], 42203);
    api.send("POST /v3/clusters/c/topics/j/records", r#"{"value":{"data":[10.10, "\u00e9"]}}"#)?;
    assert_eq!(payloads(&cluster, "j")?, [br#"[10.10, "\u00e9"]"#]);
    Ok(())
}

#[test]
fn a_write_names_its_protobuf_message() -> Result<()> {
    let (cluster, api) = start()?;
    let schema = r#"syntax = "proto3"; message Customer { int32 id = 1; } message Order { int32 id = 2; }"#;
    cluster.registry().register("t-value", "PROTOBUF", schema)?;
    for (query, status) in [
        ("valueSchema=latest", 200),
        ("valueSchema=latest&valueMessage=Order", 200),
        ("valueSchema=latest&valueMessage=Other", 422),
        ("valueMessage=Order", 400),
    ] {
        assert_eq!(
            api.call(&format!("POST /api/v1/topics/t/records?{query}"), &json!({"id": 7}))?.0,
            status,
            "{query}"
        );
    }
    assert_eq!(payloads(&cluster, "t")?, [&b"\0\x08\x07"[..], b"\x02\x02\x10\x07"]);
    Ok(())
}

#[test]
fn a_cached_schema_serves_only_its_account_and_outlasts_the_registry() -> Result<()> {
    let cluster = SecuredCluster::start(&["admin", "alice", "bob"])?;
    odradek(&cluster.open, "topic create shared --partitions 1", "")?;
    for (user, topic) in [("alice", "private"), ("alice", "shared"), ("bob", "shared")] {
        cluster.allow(user, &format!("read,write --topic {topic}"))?;
    }
    let registry =
        RegistryProcess::start(&["--login", "--command-config", &cluster.properties("admin")?.display().to_string()])?;
    let proxy = cluster.start_proxy(&["--registry", &registry.api.url()])?;
    let [alice, bob] = ["alice", "bob"].map(|user| proxy.api.with_password(user, PASSWORD));
    let write = |api: &ProxyApi, subject: &str| {
        let value = json!({"type": "AVRO", "schema": "\"int\"", "subject": subject, "data": 1});
        api.call("POST /v3/clusters/c/topics/shared/records", &json!({"value": value})).map(|(status, _)| status)
    };
    assert_eq!([write(&alice, "private-value")?, write(&bob, "private-value")?], [200, 403]);
    assert_eq!(read(&in_format(&alice, "avro"), "shared", 0)?, json!([1]));
    assert_eq!(read(&in_format(&bob, "avro"), "shared", 0)?, 40301);

    drop(registry);
    // The failed lookup takes longer than a cache entry is fresh.
    assert_eq!(write(&alice, "shared-value")?, 503);
    assert_eq!([write(&alice, "private-value")?, write(&bob, "private-value")?], [200, 503]);
    Ok(())
}
