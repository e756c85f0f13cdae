// SPDX-License-Identifier: Apache-2.0
//! The metadata of API v2, and administration in API v3.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, TIMEOUT, eventually};
use rdkafka::consumer::Consumer as _;
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek};

fn path_of(api: &ProxyApi, url: &Value) -> Result<String> {
    Ok(url.as_str().and_then(|url| url.strip_prefix(&api.url())).context(format!("{url} is no link"))?.to_owned())
}

/// The first entry of a linked list, which its own URL must return too.
fn first(api: &ProxyApi, link: &Value) -> Result<Value> {
    let entry = api.get(&path_of(api, &link["related"])?)?["data"][0].take();
    assert_eq!(api.get(&path_of(api, &entry["metadata"]["self"])?)?, entry);
    Ok(entry)
}

fn cluster_path(api: &ProxyApi, prefix: &str) -> Result<String> {
    path_of(api, &api.get(&format!("{prefix}/clusters"))?["data"][0]["metadata"]["self"])
}

#[test]
fn v3_changes_a_topic_and_both_apis_describe_it() -> Result<()> {
    let dev = DevCluster::start(1, &[])?;
    let (api, bootstrap) = (dev.rest_proxy(), dev.bootstrap());
    let cluster = cluster_path(&api, "/kafka/v3")?;
    assert!(cluster.starts_with("/kafka/v3/"));
    let call = |method: &str, path: &str, body: Value| api.call(&format!("{method} {cluster}/topics{path}"), &body);
    assert_eq!(call("POST", "", json!({"topic_name": "t", "validate_only": true}))?.0, 200);
    assert_eq!(call("GET", "/t", Value::Null)?.1["error_code"], 40403);
    let new =
        json!({"topic_name": "t", "partitions_count": 2, "configs": [{"name": "retention.ms", "value": 700_000}]});
    assert_eq!(call("POST", "", new.clone())?.0, 201);
    assert_eq!(call("POST", "", new)?.1["error_code"], 40002);
    assert_eq!(call("PATCH", "/t", json!({"partitions_count": 3}))?.0, 200);
    assert_eq!(api.get("/topics/t")?["configs"]["retention.ms"], "700000");
    assert_eq!(call("PUT", "/t/configs/retention.ms", json!({"value": "800000"}))?.0, 204);
    let reset = json!({"name": "retention.ms", "operation": "DELETE"});
    assert_eq!(call("POST", "/t/configs:alter", json!({"data": [reset, {"name": "x", "value": "1"}]}))?.0, 400);
    assert_eq!(native::topic_setting(&bootstrap, "t", "retention.ms")?, "800000");
    assert_eq!(call("POST", "/t/configs:alter", json!({"data": [reset]}))?.0, 204);
    assert_eq!(call("GET", "/t/configs/retention.ms", Value::Null)?.1["is_default"], true);
    assert_eq!(call("GET", "/-/configs", Value::Null)?.1["data"][0]["topic_name"], "t");

    assert_eq!(call("GET", "?includeAuthorizedOperations=false", Value::Null)?.0, 200);
    let root = api.get(&cluster)?;
    let (topic, broker) = (first(&api, &root["topics"])?, first(&api, &root["brokers"])?);
    assert_eq!(topic["partitions_count"], 3);
    assert_eq!(first(&api, &first(&api, &topic["partitions"])?["replicas"])?["is_leader"], true);
    let id = &broker["broker_id"];
    for link in ["configs", "partition_replicas"] {
        assert_eq!(first(&api, &broker[link])?["broker_id"], *id);
    }

    odradek(&bootstrap, "produce t -p 2", "a\nb")?;
    assert_eq!((api.get("/topics")?, api.get("/brokers")?), (json!(["t"]), json!({"brokers": [id]})));
    let partition =
        json!({"partition": 2, "leader": id, "replicas": [{"broker": id, "leader": true, "in_sync": true}]});
    assert_eq!([&api.get("/topics/t/partitions")?[2], &api.get("/topics/t/partitions/2")?], [&partition; 2]);
    assert_eq!(api.get("/topics/t/partitions/2/offsets")?, json!({"beginning_offset": 0, "end_offset": 2}));
    assert_eq!(call("GET", "/t/partitions/2/offset", Value::Null)?.1["latest_offset"], 2);
    for (offset_type, status) in [("earliest_and_latest", 200), ("latest", 400)] {
        assert_eq!(call("GET", &format!("/t/partitions/2/offset?offset_type={offset_type}"), Value::Null)?.0, status);
    }

    assert_eq!(api.send("DELETE /v3/clusters/another/topics/t", "")?.status, 404);
    assert_eq!(call("DELETE", "/t", Value::Null)?.0, 204);
    assert_eq!(api.send("GET /topics/t", "")?.json()["error_code"], 40401);
    Ok(())
}

#[test]
fn callers_of_the_bridge_create_topics_and_find_the_root_and_the_document() -> Result<()> {
    let dev = DevCluster::start(1, &[])?;
    let proxy = ProxyProcess::start(&["-b", &dev.bootstrap(), "--dialect", "strimzi"])?;
    let (api, new) = (&proxy.api, json!({"topic_name": "t", "partitions_count": 2, "replication_factor": null}));
    assert_eq!(api.call("POST /admin/topics", &new)?, (201, json!({})));
    assert_eq!(api.get("/topics/t/partitions")?.as_array().map(Vec::len), Some(2));
    assert_eq!(api.call("POST /admin/topics", &new)?.0, 400);
    assert_eq!(api.call("POST /admin/topics", &json!({"topic_name": "u", "replication_factor": 2}))?.0, 400);
    assert!(api.get("/")?["bridge_version"].is_string());
    assert_eq!(dev.rest_proxy().get("/")?, json!({}));
    for path in ["/openapi", "/openapi/v3"] {
        assert!(api.get(path)?["paths"]["/admin/topics"].is_object(), "{path}");
    }
    Ok(())
}

#[test]
fn a_group_has_members_assignments_and_lags() -> Result<()> {
    let dev = DevCluster::start(1, &[("offsets.topic.num.partitions", "1")])?;
    let (api, bootstrap) = (dev.rest_proxy(), dev.bootstrap());
    native::create_topic(&bootstrap, "t", 2, &[])?;
    odradek(&bootstrap, "produce t -p 0", "a\nb")?;
    odradek(&bootstrap, "produce t -p 1", "a\nb\nc")?;
    odradek(&bootstrap, "group reset a/b --offsets t-0=1,t-1=0 --yes", "")?;
    let consumer = native::consumer(&bootstrap, "a/b", &[("client.id", "me"), ("enable.auto.commit", "false")])?;
    consumer.subscribe(&["t"])?;
    eventually(TIMEOUT, || {
        ensure!(consumer.poll(Duration::from_millis(100)).is_some_and(|record| record.is_ok()), "no record");
        Ok(())
    })?;
    let cluster = cluster_path(&api, "/v3")?;
    let group = first(&api, &api.get(&cluster)?["consumer_groups"])?;
    assert_eq!(
        [&group["consumer_group_id"], &group["state"], &group["partition_assignor"]],
        ["a/b", "STABLE", "range"]
    );
    let assignment = first(&api, &first(&api, &group["consumers"])?["assignments"])?;
    let lag = api.get(&path_of(&api, &assignment["lag"]["related"])?)?;
    assert_eq!(json!([lag["current_offset"], lag["log_end_offset"], lag["client_id"]]), json!([1, 2, "me"]));
    let summary = api.get(&path_of(&api, &group["lag_summary"]["related"])?)?;
    assert_eq!([&summary["max_lag"], &summary["max_lag_partition_id"], &summary["total_lag"]], [3, 1, 4]);
    assert_eq!(api.send(&format!("GET {cluster}/consumer-groups/none/lags"), "")?.status, 404);
    Ok(())
}

#[test]
fn acls_take_effect_and_only_a_complete_filter_deletes_them() -> Result<()> {
    let cluster = SecuredCluster::start(&["admin", "alice"])?;
    odradek(&cluster.open, "topic create orders", "")?;
    let proxy = cluster.start_proxy(&[])?;
    let [admin, alice] = ["admin", "alice"].map(|user| proxy.api.with_password(user, PASSWORD));
    let acls = format!("{}/acls", cluster_path(&admin, "/v3")?);
    let acl = |operation: &str| {
        json!({
            "resource_type": "TOPIC", "resource_name": "ord", "pattern_type": "PREFIXED",
            "principal": "User:alice", "host": "*", "operation": operation, "permission": "ALLOW",
        })
    };
    assert_eq!(alice.call(&format!("POST {acls}"), &acl("READ"))?.0, 403);
    assert_eq!(admin.call(&format!("POST {acls}"), &acl("READ"))?.0, 201);
    assert_eq!(admin.call(&format!("POST {acls}:batch"), &json!({"data": [acl("DESCRIBE_CONFIGS")]}))?.0, 201);
    assert_eq!(alice.get("/topics")?, json!(["orders"]));
    let found = admin.get(&format!("{acls}?resource_name=orders&pattern_type=MATCH"))?["data"].take();
    assert_eq!([&found[0]["operation"], &found[1]["operation"]], ["READ", "DESCRIBE_CONFIGS"]);
    let exact = path_of(&admin, &found[0]["metadata"]["self"])?;
    let unset = format!("{acls}?resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY&principal=");
    for incomplete in [acls, unset, exact.replace("principal", "principle")] {
        assert_eq!(admin.send(&format!("DELETE {incomplete}"), "")?.status, 400);
    }
    assert_eq!(admin.succeed(&format!("DELETE {exact}"), &Value::Null)?, json!({"data": [found[0]]}));
    assert_eq!(alice.get("/topics")?, json!([]));
    Ok(())
}

#[test]
fn a_dash_stands_for_all_brokers_topics_or_partitions() -> Result<()> {
    let dev = DevCluster::start(3, &[])?;
    let (api, bootstrap) = (dev.rest_proxy(), dev.bootstrap());
    let cluster = cluster_path(&api, "/v3")?;
    let get = |path: &str| api.get(&format!("{cluster}/{path}"));
    let configs = get("brokers/-/configs")?;
    let found = configs["data"].as_array().into_iter().flatten().filter(|one| one["name"] == "num.partitions");
    assert_eq!(found.map(|one| one["broker_id"].clone()).collect::<Value>(), json!([0, 1, 2]));

    odradek(&bootstrap, "topic create t --replicas 1", "")?;
    for topic in ["-", "t"] {
        assert_eq!(get(&format!("topics/{topic}/partitions/-/reassignment"))?["data"], json!([]));
    }
    assert_eq!(api.call(&format!("GET {cluster}/topics/missing/partitions/-/reassignment"), &Value::Null)?.0, 404);
    Ok(())
}
