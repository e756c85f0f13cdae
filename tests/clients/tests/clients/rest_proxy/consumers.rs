// SPDX-License-Identifier: Apache-2.0
//! Consumer instances of API v2 on one replica.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, ProxyApi, TIMEOUT, eventually};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek};

/// An instance, through one replica. Its methods refer to partition 0 of the topic `t`.
pub(super) struct Instance {
    api: ProxyApi,
    path: String,
}

impl Instance {
    /// By default it reads JSON from the earliest offset, and commits by hand.
    pub(super) fn create(api: &ProxyApi, group: &str, settings: &Value) -> Result<Self> {
        let mut all = json!({"format": "json", "auto.offset.reset": "earliest", "auto.commit.enable": "false"});
        for (name, value) in settings.as_object().into_iter().flatten() {
            all[name] = value.clone();
        }
        let created = api.succeed(&format!("POST /consumers/{group}"), &all)?;
        let path =
            created["base_uri"].as_str().and_then(|uri| uri.strip_prefix(&api.url())).context("wrong base_uri")?;
        Ok(Self { api: api.clone(), path: path.to_owned() })
    }

    pub(super) fn subscribed(api: &ProxyApi, group: &str, settings: &Value) -> Result<Self> {
        let instance = Self::create(api, group, settings)?;
        instance.post("/subscription", &json!({"topics": ["t"]}))?;
        Ok(instance)
    }

    pub(super) fn through(&self, api: &ProxyApi) -> Self {
        Self { api: api.clone(), path: self.path.clone() }
    }

    /// The error code, or else the status.
    pub(super) fn code(&self, method: &str, path: &str, body: &Value) -> Result<u64> {
        let (status, body) = self.api.call(&format!("{method} {}{path}", self.path), body)?;
        Ok(body["error_code"].as_u64().unwrap_or(status.into()))
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.api.succeed(&format!("POST {}{path}", self.path), body)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        self.api.get(&format!("{}{path}", self.path))
    }

    /// The values of one poll.
    pub(super) fn poll(&self) -> Result<Vec<i64>> {
        let records = self.get("/records?timeout=20000")?;
        Ok(records.as_array().context("no list")?.iter().filter_map(|record| record["value"].as_i64()).collect())
    }

    pub(super) fn committed(&self) -> Result<Value> {
        Ok(self.api.succeed(&format!("GET {}/offsets", self.path), &first_partition())?["offsets"][0].clone())
    }

    pub(super) fn wait_for_partitions(&self, count: usize) -> Result<()> {
        eventually(TIMEOUT, || {
            let assigned = self.get("/assignments")?;
            ensure!(assigned["partitions"].as_array().map(Vec::len) == Some(count), "{assigned}");
            Ok(())
        })
    }
}

pub(super) fn first_partition() -> Value {
    json!({"partitions": [{"topic": "t", "partition": 0}]})
}

pub(super) fn at(offset: i64) -> Value {
    json!({"offsets": [{"topic": "t", "partition": 0, "offset": offset, "metadata": "note"}]})
}

/// A broker with the topic `t`, and these lines in its first partition.
pub(super) fn cluster_with(partitions: u32, lines: &str) -> Result<DevCluster> {
    let cluster = DevCluster::start(1, &[("group.initial.rebalance.delay.ms", "0")])?;
    odradek(&cluster.bootstrap(), &format!("topic create t --partitions {partitions}"), "")?;
    write(&cluster, 0, lines)?;
    Ok(cluster)
}

pub(super) fn write(cluster: &DevCluster, partition: u32, lines: &str) -> Result<()> {
    odradek(&cluster.bootstrap(), &format!("produce t --partition {partition}"), lines).map(drop)
}

#[test]
fn the_first_poll_has_records_and_each_dialect_commits_its_offset() -> Result<()> {
    let cluster = cluster_with(1, "0\n1\n2\n")?;
    let dialects =
        [("confluent", json!({"name": "a b/c"}), 200, 2), ("strimzi", json!({"enable.auto.commit": false}), 204, 1)];
    for (group, settings, status, stored) in dialects {
        let instance = Instance::subscribed(&cluster.rest_proxy(), group, &settings)?;
        let records = instance.get("/records")?;
        assert!(records[2]["value"] == 2 && records[2]["timestamp"].is_i64(), "{records}");
        assert_eq!(instance.code("POST", "/offsets", &at(1))?, status);
        assert_eq!(instance.committed()?, at(stored)["offsets"][0]);
        for body in [Value::Null, at(3)] {
            instance.post("/offsets?async=false", &body)?;
            assert_eq!(instance.committed()?["offset"], 3);
        }
        assert_eq!(instance.get("/subscription")?["topics"], json!(["t"]));
        assert_eq!(instance.code("POST", "/assignments", &first_partition())?, 40903);
        let binary = cluster.rest_proxy().with_header("Accept: application/vnd.kafka.binary.v2+json");
        assert_eq!(instance.through(&binary).code("GET", "/records", &Value::Null)?, 40601);
        assert_eq!(instance.code("DELETE", "", &json!({}))?, 204);
        assert_eq!(instance.code("GET", "/records", &Value::Null)?, 40403);
        // Only a group without members can be deleted.
        odradek(&cluster.bootstrap(), &format!("group delete {group} --yes"), "")?;
    }
    Ok(())
}

#[test]
fn automatic_commits_wait_for_the_next_poll_and_never_pass_an_unreadable_record() -> Result<()> {
    let cluster = cluster_with(1, "0\nno json\n2\n")?;
    let instance = Instance::subscribed(&cluster.rest_proxy(), "g", &json!({"auto.commit.enable": null}))?;
    assert_eq!(instance.poll()?, [0]);
    assert_eq!(instance.committed()?["offset"], 0);
    for _ in 0..2 {
        assert_eq!(instance.code("GET", "/records", &Value::Null)?, 40601);
        assert_eq!(instance.committed()?["offset"], 1);
    }
    instance.post("/positions", &at(2))?;
    assert_eq!(instance.poll()?, [2]);
    assert_eq!(instance.committed()?["offset"], 2);
    assert_eq!(instance.code("DELETE", "/subscription", &Value::Null)?, 204);
    assert_eq!(instance.committed()?["offset"], 3);
    assert_eq!(instance.code("GET", "/records", &Value::Null)?, 40903);
    Ok(())
}

#[test]
fn a_poll_waits_for_the_minimum_size_until_the_timeout_of_its_instance() -> Result<()> {
    let cluster = cluster_with(1, "0\n")?;
    let settings = json!({"fetch.min.bytes": "1000", "consumer.request.timeout.ms": 700});
    // Shorter than the timeout that the poll asks for.
    let api = cluster.rest_proxy().with_timeout(Duration::from_secs(19));
    let instance = Instance::create(&api, "g", &settings)?;
    instance.post("/assignments", &first_partition())?;
    let begun = Instant::now();
    assert_eq!(instance.poll()?, [0]);
    assert!(begun.elapsed() >= Duration::from_millis(700));
    for settings in [
        json!({"fetch.min.bytes": -2}),
        json!({"fetch.min.bytes": 10_000_001}),
        json!({"fetch.min.bytes": -1, "enable.auto.commit": true}),
        json!({"consumer.request.timeout.ms": -2}),
        json!({"auto.commit.enable": false, "enable.auto.commit": true}),
    ] {
        assert_eq!(api.call("POST /consumers/g", &settings)?.1["error_code"], 42204, "{settings}");
    }
    Ok(())
}

#[test]
fn an_assigned_instance_seeks_and_follows_a_recreated_topic() -> Result<()> {
    let cluster = cluster_with(1, "0\n1\n")?;
    let instance = Instance::create(&cluster.rest_proxy(), "g", &json!({"auto.offset.reset": "latest"}))?;
    assert_eq!(instance.code("POST", "/positions", &at(0))?, 40903);
    instance.post("/assignments", &first_partition())?;
    instance.post("/positions/beginning", &first_partition())?;
    assert_eq!(instance.get("/records?max_bytes=1")?.as_array().map(Vec::len), Some(1));
    instance.post("/positions/end", &first_partition())?;
    write(&cluster, 0, "2\n")?;
    assert_eq!(instance.poll()?, [2]);
    instance.post(
        "/positions",
        &json!({"timestamps": [{"topic": "t", "partition": 0, "timestamp": "2001-01-01T00:00:00Z"}]}),
    )?;
    assert_eq!(instance.poll()?, [0, 1, 2]);
    instance.post("/positions", &at(99))?;
    assert_eq!(instance.get("/records?timeout=200")?, json!([]));
    write(&cluster, 0, "3\n")?;
    assert_eq!(instance.poll()?, [3]);
    odradek(&cluster.bootstrap(), "topic delete t --yes", "")?;
    odradek(&cluster.bootstrap(), "topic create t --partitions 1", "")?;
    write(&cluster, 0, "5\n6\n7\n8\n9\n")?;
    assert_eq!(instance.poll()?, [5, 6, 7, 8, 9]);
    Ok(())
}

#[test]
fn a_pattern_finds_a_new_topic_and_latest_skips_none_of_its_records() -> Result<()> {
    let cluster = cluster_with(1, "0\n")?;
    let instance = Instance::create(&cluster.rest_proxy(), "g", &json!({"auto.offset.reset": "latest"}))?;
    assert_eq!(instance.code("POST", "/subscription", &json!({"topic_pattern": "a)(b"}))?, 42204);
    instance.post("/subscription", &json!({"topic_pattern": "t\\d?|_[\\w-.]*"}))?;
    instance.wait_for_partitions(1)?;
    for topic in ["t22", "t2"] {
        odradek(&cluster.bootstrap(), &format!("topic create {topic} --partitions 1"), "")?;
    }
    odradek(&cluster.bootstrap(), "produce t2", "7\n")?;
    assert_eq!(instance.poll()?, [7]);
    assert_eq!(instance.get("/subscription")?, json!({"topics": ["t", "t2"]}));
    Ok(())
}

#[test]
fn an_instance_shares_a_group_with_librdkafka_as_follower_and_as_leader() -> Result<()> {
    let cluster = cluster_with(2, "0\n")?;
    let join = || -> Result<BaseConsumer> {
        let mut config = rdkafka::ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap()).set("group.id", "g").set("heartbeat.interval.ms", "100");
        let consumer: BaseConsumer = config.create()?;
        consumer.subscribe(&["t"])?;
        Ok(consumer)
    };
    let wait_for = |consumer: &BaseConsumer, count| {
        eventually(TIMEOUT, || {
            consumer.poll(Duration::from_millis(50));
            ensure!(consumer.assignment()?.count() == count, "librdkafka does not have {count} partitions");
            Ok(())
        })
    };
    let other = join()?;
    wait_for(&other, 2)?;
    let instance = Instance::subscribed(&cluster.rest_proxy(), "g", &Value::Null)?;
    wait_for(&other, 1)?;
    instance.wait_for_partitions(1)?;
    drop(other);
    instance.wait_for_partitions(2)?;
    let other = join()?;
    wait_for(&other, 1)?;
    instance.wait_for_partitions(1)
}

#[test]
fn latest_is_committed_for_kafka_clients_without_replacing_an_offset() -> Result<()> {
    let cluster = cluster_with(2, "0\n1\n")?;
    let (api, bootstrap, latest) = (cluster.rest_proxy(), cluster.bootstrap(), json!({"auto.offset.reset": "latest"}));
    write(&cluster, 1, "0\n")?;
    odradek(&bootstrap, "group reset empty --offsets t-1=0 --yes", "")?;
    Instance::subscribed(&api, "empty", &latest)?;
    assert_eq!(native::committed_offsets(&bootstrap, "empty", "t", 2)?, [Some(2), Some(0)]);

    // A group with members accepts the commit only after the join.
    odradek(&bootstrap, "topic create other --partitions 1", "")?;
    let member = Instance::create(&api, "active", &Value::Null)?;
    member.post("/subscription", &json!({"topics": ["other"]}))?;
    member.wait_for_partitions(1)?;
    let instance = Instance::subscribed(&api, "active", &latest)?;
    write(&cluster, 0, "2\n")?;
    instance.wait_for_partitions(2)?;
    assert_eq!(native::committed_offsets(&bootstrap, "active", "t", 2)?, [Some(2), Some(1)]);
    Ok(())
}

#[test]
fn no_kind_of_commit_reaches_a_recreated_topic() -> Result<()> {
    let cluster = cluster_with(1, "0\n1\n")?;
    let commits =
        [("POST", "/offsets", at(1)), ("POST", "/offsets", Value::Null), ("DELETE", "/subscription", Value::Null)];
    for (group, (method, path, body)) in commits.iter().enumerate() {
        let instance =
            Instance::subscribed(&cluster.rest_proxy(), &group.to_string(), &json!({"auto.commit.enable": true}))?;
        assert_eq!(instance.poll()?, [0, 1]);
        odradek(&cluster.bootstrap(), "topic delete t --yes", "")?;
        odradek(&cluster.bootstrap(), "topic create t --partitions 1", "")?;
        write(&cluster, 0, "0\n1\n")?;
        assert!(instance.code(method, path, body)? < 300);
        assert_ne!(instance.committed()?["offset"], 2, "{method} {path} {body}");
    }
    Ok(())
}

#[test]
fn latest_continues_at_the_start_of_any_admitted_member() -> Result<()> {
    let users = ["alice", "bob"];
    let cluster = SecuredCluster::start(&users)?;
    for user in users {
        cluster.allow(user, "read --topic t")?;
        cluster.allow(user, "read --group *")?;
    }
    let proxy = cluster.start_proxy(&[])?;
    let subscribe = |user, group| {
        let instance = Instance::subscribed(
            &proxy.api.with_password(user, PASSWORD),
            group,
            &json!({"auto.offset.reset": "latest"}),
        )?;
        assert_eq!(instance.code("GET", "/assignments", &Value::Null)?, 200);
        anyhow::Ok(instance)
    };
    let before_topic = subscribe("bob", "a")?;
    odradek(&cluster.open, "topic create t --partitions 1", "")?;
    odradek(&cluster.open, "produce t", "0\n")?;
    let older = [before_topic, subscribe("alice", "b")?];
    odradek(&cluster.open, "produce t", "1\n")?;
    let newer = [subscribe("bob", "a")?, subscribe("bob", "b")?];
    odradek(&cluster.open, "produce t", "2\n")?;
    for ((older, newer), start) in older.iter().zip(newer).zip(0..) {
        assert_eq!(older.code("DELETE", "", &Value::Null)?, 204);
        assert_eq!(newer.poll()?.first(), Some(&start));
    }
    Ok(())
}

#[test]
fn the_instance_of_another_account_does_not_exist() -> Result<()> {
    let cluster = SecuredCluster::start(&["alice", "bob"])?;
    odradek(&cluster.open, "topic create t", "")?;
    cluster.allow("alice", "read --topic t")?;
    cluster.allow("*", "read --group g")?;
    let proxy = cluster.start_proxy(&[])?;
    let [alice, bob] = ["alice", "bob"].map(|user| proxy.api.with_password(user, PASSWORD));
    let instance = Instance::subscribed(&alice, "g", &json!({"name": "i"}))?;
    assert_eq!(instance.through(&bob).code("DELETE", "", &Value::Null)?, 40403);
    let own = Instance::create(&bob, "g", &json!({"name": "i"}))?;
    assert_eq!(own.code("POST", "/subscription", &json!({"topics": ["t"]}))?, 40301);
    Ok(())
}
