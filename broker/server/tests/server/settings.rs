// SPDX-License-Identifier: Apache-2.0
//! Settings of topics and brokers: changes, their effect, and the descriptions of all settings.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use odradek_metadata::BrokerSettingsScope;
use odradek_model::{BrokerId, MonotonicTime, TopicSettings};
use odradek_partition::Acks;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_replication_tasks::Replica;
use odradek_wire::messages::{
    AlterConfigOp, AlterConfigsRequest, AlterConfigsResource, AlterableConfig, ConfigResourceType, DeleteTopicState,
    DeleteTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    IncrementalAlterConfigsRequest, ListConfigResourcesRequest, ReplacedConfig, ReplacedConfigs,
};
use odradek_wire::requests;

use crate::support::Folder;
use crate::support::cluster::Cluster;

pub(crate) const TOPIC: i8 = ConfigResourceType::Topic as i8;
const BROKER: i8 = ConfigResourceType::Broker as i8;
pub(crate) const SET: i8 = AlterConfigOp::Set as i8;
pub(crate) const DELETE: i8 = AlterConfigOp::Delete as i8;
pub(crate) const APPEND: i8 = AlterConfigOp::Append as i8;
const SUBTRACT: i8 = AlterConfigOp::Subtract as i8;

type Change<'a> = (&'a str, i8, Option<&'a str>);

pub(crate) fn changes(resource_type: i8, name: &str, changes: &[Change<'_>]) -> AlterConfigsResource {
    let change = |(name, operation, value): &Change<'_>| AlterableConfig {
        name: (*name).into(),
        config_operation: *operation,
        value: value.map(Into::into),
    };
    AlterConfigsResource { resource_type, resource_name: name.into(), configs: changes.iter().map(change).collect() }
}

/// Error code and message of each resource. Sends the request in both versions.
pub(crate) async fn alter(cluster: &Cluster, resources: Vec<AlterConfigsResource>) -> Vec<(i16, String)> {
    let mut answered = Vec::new();
    for (version, validate_only) in [(0, true), (1, false)] {
        let request = IncrementalAlterConfigsRequest { resources: resources.clone(), validate_only };
        let response = cluster.ask(&request, version).await;
        let named = response.responses.iter().map(|r| (r.resource_type, r.resource_name.clone()));
        assert!(named.eq(resources.iter().map(|r| (r.resource_type, r.resource_name.clone()))), "{response:?}");
        answered = (response.responses.into_iter())
            .map(|response| (response.error_code, response.error_message.unwrap_or_default().to_string()))
            .collect();
    }
    answered
}

pub(crate) async fn alter_one(cluster: &Cluster, resource: AlterConfigsResource) -> (i16, String) {
    alter(cluster, vec![resource]).await.remove(0)
}

pub(crate) async fn described(
    cluster: &Cluster,
    resource_type: i8,
    name: &str,
    key: &str,
) -> Option<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys: None };
    let request =
        DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, include_documentation: true };
    let mut response = cluster.ask(&request, 4).await;
    assert_eq!(response.results[0].error_code, 0);
    let mut names = HashSet::new();
    assert!(response.results[0].configs.iter().all(|config| names.insert(config.name.clone())), "a name twice");
    response.results.remove(0).configs.into_iter().find(|config| *config.name == *key)
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_settings_can_be_set_deleted_and_changed_as_lists() {
    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    let value = |name: &str| cluster.image().topic("t").unwrap().overrides.get(name).cloned();
    let ok = (0, String::new());
    let set = changes(TOPIC, "t", &[("retention.ms", SET, Some("60000")), ("segment.ms", SET, Some("5"))]);
    assert_eq!(alter_one(&cluster, set).await, ok);
    assert_eq!(value("retention.ms").as_deref(), Some("60000"));
    let shown = described(&cluster, TOPIC, "t", "retention.ms").await.unwrap();
    assert_eq!((shown.value.as_deref(), shown.config_source), (Some("60000"), 1));
    // The open replica has the new settings.
    let replica = Arc::clone(cluster.broker.replicas.topic("t").unwrap().partition(0).unwrap());
    assert_eq!((replica.settings().retention_ms, replica.settings().segment_ms), (Some(60_000), 5));
    assert_eq!(alter_one(&cluster, changes(TOPIC, "t", &[("retention.ms", DELETE, None)])).await, ok);
    assert_eq!(value("retention.ms"), None);
    let shown = described(&cluster, TOPIC, "t", "retention.ms").await.unwrap();
    assert_eq!((shown.value.as_deref(), shown.config_source), (Some("604800000"), 5));

    let throttled = "leader.replication.throttled.replicas";
    for (operation, items, expected) in
        [(APPEND, "0:0,1:0", "0:0,1:0"), (APPEND, "1:0", "0:0,1:0"), (SUBTRACT, "0:0", "1:0")]
    {
        assert_eq!(alter_one(&cluster, changes(TOPIC, "t", &[(throttled, operation, Some(items))])).await, ok);
        assert_eq!(value(throttled).as_deref(), Some(expected));
    }

    for (name, change, code, expected) in [
        ("t", ("retention.msec", SET, Some("1")), 40, "retention.msec"),
        ("t", ("retention.ms", SET, Some("soon")), 40, "retention.ms"),
        ("t", ("cleanup.policy", SET, Some("compacted")), 40, "cleanup.policy"),
        ("t", ("segment.ms", APPEND, Some("1")), 40, "segment.ms"),
        ("t", ("retention.ms", SET, None), 42, "retention.ms"),
        ("t", ("retention.ms", 9, Some("1")), 42, "operation 9"),
        ("none", ("retention.ms", SET, Some("1")), 3, "topic"),
        ("no topic", ("retention.ms", SET, Some("1")), 17, "no topic"),
        ("", ("retention.ms", SET, Some("1")), 42, "default"),
    ] {
        let (found, message) = alter_one(&cluster, changes(TOPIC, name, &[change])).await;
        assert!(found == code && message.contains(expected), "{change:?} of {name:?}: {found} {message}");
    }
    // An invalid setting prevents all changes of its resource, but not those of others.
    cluster.topic("u", &[&[0]]).await;
    let both = vec![
        changes(TOPIC, "t", &[("segment.ms", SET, Some("7")), ("no.such", SET, Some("1"))]),
        changes(TOPIC, "u", &[("segment.ms", SET, Some("7"))]),
    ];
    let codes: Vec<i16> = alter(&cluster, both).await.into_iter().map(|(code, _)| code).collect();
    assert_eq!(codes, [40, 0]);
    assert_eq!(value("segment.ms").as_deref(), Some("5"));
    assert_eq!(cluster.image().topic("u").unwrap().overrides.get("segment.ms").map(String::as_str), Some("7"));
    let twice =
        vec![changes(TOPIC, "t", &[("segment.ms", SET, Some("8"))]), changes(TOPIC, "t", &[("segment.ms", SET, None)])];
    let codes: Vec<i16> = alter(&cluster, twice).await.into_iter().map(|(code, _)| code).collect();
    assert_eq!(codes, [42, 42]);
    let twice = changes(TOPIC, "t", &[("segment.ms", SET, Some("8")), ("segment.ms", DELETE, None)]);
    assert_eq!(alter_one(&cluster, twice).await.0, 42);
    assert_eq!(value("segment.ms").as_deref(), Some("5"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_of_min_insync_replicas_depends_on_the_topic() {
    let cluster = Cluster::new(3);
    cluster.topic("three", &[&[0, 1, 2]]).await;
    cluster.topic("one", &[&[0]]).await;
    let shown = async |topic: &str| {
        let config = described(&cluster, TOPIC, topic, "min.insync.replicas").await.unwrap();
        (config.value.unwrap().to_string(), config.config_source)
    };
    assert_eq!(shown("three").await, ("2".to_owned(), 5));
    assert_eq!(shown("one").await, ("1".to_owned(), 5));
    let set = changes(TOPIC, "three", &[("min.insync.replicas", SET, Some("3"))]);
    assert_eq!(alter_one(&cluster, set).await, (0, String::new()));
    assert_eq!(shown("three").await, ("3".to_owned(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_throttles_are_settings_of_brokers() {
    let cluster = Cluster::new(2);
    let rate = "follower.replication.throttled.rate";
    let ok = (0, String::new());
    let shown = async |name: &str| {
        let found = described(&cluster, BROKER, name, rate).await;
        found.map(|config| (config.value.unwrap().to_string(), config.config_source, config.read_only))
    };
    assert_eq!(shown("0").await, None);
    assert_eq!(shown("").await, None);
    assert_eq!(alter_one(&cluster, changes(BROKER, "", &[(rate, SET, Some("1000"))])).await, ok);
    assert_eq!(shown("0").await, Some(("1000".to_owned(), 3, false)));
    assert_eq!(shown("").await, Some(("1000".to_owned(), 3, false)));
    assert_eq!(alter_one(&cluster, changes(BROKER, "0", &[(rate, SET, Some("2000"))])).await, ok);
    assert_eq!(shown("0").await, Some(("2000".to_owned(), 2, false)));
    // Each broker accepts the settings of all brokers.
    assert_eq!(alter_one(&cluster, changes(BROKER, "1", &[(rate, SET, Some("3000"))])).await, ok);
    let other = BrokerSettingsScope::Broker(BrokerId(1));
    assert_eq!(cluster.image().broker_settings(other).unwrap().get(rate).map(String::as_str), Some("3000"));
    // kafka-reassign-partitions sends this after a reassignment.
    let folders = "replica.alter.log.dirs.io.max.bytes.per.second";
    let cleared = changes(BROKER, "0", &[(rate, DELETE, None), (folders, DELETE, None)]);
    assert_eq!(alter_one(&cluster, cleared).await, ok);
    assert_eq!(shown("0").await, Some(("1000".to_owned(), 3, false)));

    for (resource_type, name, change, code, expected) in [
        (BROKER, "0", ("num.partitions", SET, Some("3")), 42, "num.partitions"),
        (BROKER, "0", ("min.insync.replicas", SET, Some("1")), 42, "the same on all brokers"),
        (BROKER, "0", ("log.retention.ms", SET, Some("soon")), 42, "log.retention.ms"),
        (BROKER, "0", (rate, SET, Some("-1")), 42, rate),
        (BROKER, "0", (rate, APPEND, Some("1")), 40, rate),
        (BROKER, "7", (rate, SET, Some("1")), 102, "7"),
        (BROKER, "zero", (rate, SET, Some("1")), 42, "zero"),
        (8, "0", ("kafka.server", SET, Some("DEBUG")), 40, "loggers"),
        (16, "all", ("interval", SET, Some("1000")), 42, "metrics"),
        (77, "0", ("x", SET, Some("1")), 42, "77"),
    ] {
        let (found, message) = alter_one(&cluster, changes(resource_type, name, &[change])).await;
        assert!(found == code && message.contains(expected), "{change:?} of {name:?}: {found} {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_cordoned_by_its_log_directory() {
    let cluster = Cluster::new(2);
    let (name, ok) = ("cordoned.log.dirs", (0, String::new()));
    let shown = async || {
        let config = described(&cluster, BROKER, "0", name).await.unwrap();
        (config.value.unwrap().to_string(), config.config_source, config.config_type, config.read_only)
    };
    let is_cordoned = || cluster.image().broker(BrokerId(0)).unwrap().cordoned;
    let list = 7;
    assert_eq!(shown().await, (String::new(), 5, list, false));
    for (change, value, cordoned) in [
        ((SET, Some("/data")), "/data", true),
        ((SUBTRACT, Some("/data")), "", false),
        ((APPEND, Some("*")), "*", true),
    ] {
        assert_eq!(alter_one(&cluster, changes(BROKER, "0", &[(name, change.0, change.1)])).await, ok);
        assert_eq!((shown().await, is_cordoned()), ((value.to_owned(), 2, list, false), cordoned));
    }
    assert_eq!(alter_one(&cluster, changes(BROKER, "0", &[(name, DELETE, None)])).await, ok);
    assert!(!is_cordoned());
    for (broker, value, code, expected) in [
        ("0", "/other", 42, "\"/data\""),
        ("0", "*,/data", 42, "duplicates"),
        ("", "*", 42, name),
        ("7", "*", 102, "7"),
    ] {
        let (found, message) = alter_one(&cluster, changes(BROKER, broker, &[(name, SET, Some(value))])).await;
        assert!(found == code && message.contains(expected), "{value:?} of {broker:?}: {found} {message}");
    }
}

/// Replaces all settings of a resource. Sends the request in all versions.
async fn replace(cluster: &Cluster, resource_type: i8, name: &str, settings: &[(&str, Option<&str>)]) -> i16 {
    let config =
        |(name, value): &(&str, Option<&str>)| ReplacedConfig { name: (*name).into(), value: value.map(Into::into) };
    let configs = settings.iter().map(config).collect();
    let resources = vec![ReplacedConfigs { resource_type, resource_name: name.into(), configs }];
    let mut code = 0;
    for version in 0..=2 {
        let request = AlterConfigsRequest { resources: resources.clone(), validate_only: version < 2 };
        let response = cluster.ask(&request, version).await.responses.remove(0);
        assert_eq!((response.resource_type, &*response.resource_name), (resource_type, name));
        assert_eq!(response.error_code != 0, response.error_message.is_some(), "{response:?}");
        code = response.error_code;
    }
    code
}

#[tokio::test(flavor = "multi_thread")]
async fn alter_configs_replaces_all_settings() {
    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    let overrides = || cluster.image().topic("t").unwrap().overrides.as_ref().clone();
    let names = || overrides().into_keys().collect::<Vec<_>>();
    assert_eq!(replace(&cluster, TOPIC, "t", &[("retention.ms", Some("5")), ("segment.ms", Some("6"))]).await, 0);
    assert_eq!(names(), ["retention.ms", "segment.ms"]);
    assert_eq!(replace(&cluster, TOPIC, "t", &[("segment.ms", Some("7")), ("flush.ms", Some("8"))]).await, 0);
    assert_eq!(names(), ["flush.ms", "segment.ms"]);
    assert_eq!(replace(&cluster, TOPIC, "t", &[("segment.ms", None)]).await, 42);
    assert_eq!(replace(&cluster, TOPIC, "t", &[("segment.ms", Some("0"))]).await, 40);
    assert_eq!(replace(&cluster, TOPIC, "none", &[]).await, 3);
    assert_eq!(overrides()["segment.ms"], "7", "an invalid setting prevents all changes");
    assert_eq!(replace(&cluster, TOPIC, "t", &[]).await, 0);
    assert_eq!(names(), Vec::<String>::new());

    let rate = "leader.replication.throttled.rate";
    assert_eq!(replace(&cluster, BROKER, "0", &[(rate, Some("5"))]).await, 0);
    assert_eq!(replace(&cluster, BROKER, "0", &[("log.retention.ms", Some("5"))]).await, 0);
    let scope = BrokerSettingsScope::Broker(BrokerId(0));
    assert_eq!(cluster.image().broker_settings(scope).unwrap().keys().collect::<Vec<_>>(), ["log.retention.ms"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_of_topics_can_be_changed_for_one_and_for_all_brokers() {
    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    cluster.topic("own", &[&[0]]).await;
    let ok = (0, String::new());
    assert_eq!(alter_one(&cluster, changes(TOPIC, "own", &[("retention.ms", SET, Some("1"))])).await, ok);
    let retention = |topic: &str| {
        let replica = Arc::clone(cluster.broker.replicas.topic(topic).unwrap().partition(0).unwrap());
        replica.settings().retention_ms
    };
    let shown = async |resource_type: i8, name: &str, key: &str| {
        let config = described(&cluster, resource_type, name, key).await.unwrap();
        let synonyms =
            config.synonyms.iter().map(|synonym| (synonym.name.to_string(), synonym.source)).collect::<Vec<_>>();
        (config.value.map(|value| value.to_string()), config.config_source, config.read_only, synonyms)
    };
    let name = "log.retention.ms";
    let synonym = |source: i8| (name.to_owned(), source);
    assert_eq!(shown(BROKER, "0", name).await, (None, 5, false, Vec::new()), "log.retention.hours has the default");
    for broker in ["", "0"] {
        let (code, message) = alter_one(&cluster, changes(BROKER, broker, &[(name, SET, Some("0"))])).await;
        assert!(code == 42 && message.contains(name), "all records would be deleted: {code} {message}");
    }
    assert_eq!(alter_one(&cluster, changes(BROKER, "", &[(name, SET, Some("2000"))])).await, ok);
    assert_eq!((retention("t"), retention("own")), (Some(2000), Some(1)));
    assert_eq!(alter_one(&cluster, changes(BROKER, "0", &[(name, SET, Some("3000"))])).await, ok);
    assert_eq!((retention("t"), retention("own")), (Some(3000), Some(1)));
    let hours = ("log.retention.hours".to_owned(), 5);
    let expected = vec![synonym(2), synonym(3), hours.clone()];
    assert_eq!(shown(BROKER, "0", name).await, (Some("3000".into()), 2, false, expected.clone()));
    assert_eq!(shown(TOPIC, "t", "retention.ms").await, (Some("3000".into()), 2, false, expected));
    assert_eq!(shown(BROKER, "", name).await, (Some("2000".into()), 3, false, vec![synonym(3)]));
    let own = vec![("retention.ms".to_owned(), 1), synonym(2), synonym(3), hours];
    assert_eq!(shown(TOPIC, "own", "retention.ms").await, (Some("1".into()), 1, false, own));
    assert_eq!(alter_one(&cluster, changes(BROKER, "0", &[(name, DELETE, None)])).await, ok);
    assert_eq!(alter_one(&cluster, changes(BROKER, "", &[(name, DELETE, None)])).await, ok);
    assert_eq!(retention("t"), Some(7 * 24 * 3_600_000));
    assert!(shown(BROKER, "0", "num.partitions").await.2, "read-only");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_of_min_insync_replicas_applies_to_elections_and_leaders() {
    let cluster = Cluster::new(3);
    cluster.topic("t", &[&[0, 1, 2]]).await;
    let min = || {
        let replica = Arc::clone(cluster.broker.replicas.topic("t").unwrap().partition(0).unwrap());
        replica.settings().min_insync_replicas
    };
    assert_eq!(min(), 2);
    let set = changes(BROKER, "", &[("min.insync.replicas", SET, Some("1"))]);
    assert_eq!(alter_one(&cluster, set).await, (0, String::new()));
    assert_eq!(min(), 1);
    let shown = described(&cluster, TOPIC, "t", "min.insync.replicas").await.unwrap();
    assert_eq!((shown.value.as_deref(), shown.config_source), (Some("1"), 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn create_topics_and_describe_configs_return_the_same_settings() {
    let cluster = Cluster::new(1);
    let configs = [("cleanup.policy", "delete"), ("compression.type", "gzip"), ("preallocate", "TRUE")];
    let request = requests::create_topic("t", Some(1), Some(1), configs, 60_000);
    let created = cluster.ask(&request, 7).await.topics.remove(0);
    let created: BTreeMap<_, _> =
        created.configs.unwrap().into_iter().map(|c| (c.name, (c.value, c.config_source))).collect();
    let public = TopicSettings::descriptions()
        .iter()
        .filter(|one| !one.is_for_schemas() && !one.is_for_placement() && !one.is_internal());
    assert_eq!(created.len(), public.count());
    for (name, value) in &created {
        let shown = described(&cluster, TOPIC, "t", name).await.unwrap();
        assert_eq!((&shown.value, &shown.config_source), (&value.0, &value.1), "{name}");
        assert!(shown.documentation.is_some_and(|text| text.ends_with('.')), "{name}");
    }
    assert_eq!(created["preallocate"], (Some("true".into()), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_the_authorizer_are_hidden() {
    let settings = [("super.users", "User:alice"), ("allow.everyone.if.no.acl.found", "true"), ("num.partitions", "2")];
    let cluster = Cluster::with_settings(1, &settings);
    for (name, value) in settings {
        let shown = described(&cluster, BROKER, "0", name).await.unwrap();
        let is_hidden = name != "num.partitions";
        let expected = (!is_hidden).then_some(value);
        assert_eq!((shown.is_sensitive, shown.value.as_deref()), (is_hidden, expected), "{name}");
        assert_eq!(shown.synonyms[0].value.as_deref(), expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flush_ms_limits_the_time_before_an_fsync() {
    let folder = Folder::new();
    let replica = folder.replica("t", &[("flush.ms", "1000")]);
    let unlimited = folder.replica("u", &[]);
    let recovery_point = |replica: &Replica| replica.checkpointed_offsets().recovery_point;
    for replica in [&replica, &unlimited] {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(0, None, Some(b"value"), &[]);
        replica.append(batch.build_validated(), Acks::Leader, 0).unwrap().result().await.unwrap();
        for (now, expected) in [(0, 0), (999, 0), (1000, 1)] {
            replica.flush_if_due(MonotonicTime(now));
            let expected = if replica.settings().flush_ms.is_some() { expected } else { 0 };
            assert_eq!(recovery_point(replica), expected, "after {now} ms");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_with_settings_are_listed_by_type() {
    let cluster = Cluster::new(2);
    cluster.topic("t", &[&[0]]).await;
    let listed = async |version: i16, resource_types: &[i8]| {
        let request = ListConfigResourcesRequest { resource_types: resource_types.to_vec() };
        let response = cluster.ask(&request, version).await;
        let resources = response.config_resources.iter().map(|r| (r.resource_type, r.resource_name.to_string()));
        (response.error_code, resources.collect::<Vec<_>>())
    };
    let (brokers, topic) = ([(BROKER, "0".to_owned()), (BROKER, "1".to_owned())], (TOPIC, "t".to_owned()));
    assert_eq!(listed(0, &[]).await, (0, Vec::new()), "client metrics subscriptions");
    let loggers = vec![(8, "0".to_owned()), (8, "1".to_owned())];
    assert_eq!(listed(1, &[]).await, (0, [&brokers[..], &loggers[..], std::slice::from_ref(&topic)].concat()));
    assert_eq!(listed(1, &[TOPIC]).await, (0, vec![topic]));
    assert_eq!(listed(1, &[8, 16, 32]).await, (0, loggers));
    assert_eq!(listed(1, &[TOPIC, 3]).await, (35, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_describes_the_defaults_that_new_topics_get() {
    let defaults = async |cluster: Cluster| {
        let mut found = Vec::new();
        for name in ["default.replication.factor", "min.insync.replicas"] {
            let config = described(&cluster, BROKER, "0", name).await.unwrap();
            assert_eq!(config.synonyms[0].value, config.value, "{name}");
            found.push(config.value.unwrap().to_string());
        }
        found
    };
    assert_eq!(defaults(Cluster::new(2)).await, ["2", "1"]);
    assert_eq!(defaults(Cluster::new(5)).await, ["3", "2"]);
    assert_eq!(defaults(Cluster::with_settings(5, &[("default.replication.factor", "5")])).await, ["5", "4"]);
    assert_eq!(defaults(Cluster::with_settings(3, &[("min.insync.replicas", "1")])).await, ["3", "1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_the_operator_are_below_the_dynamic_ones() {
    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    let ok = (0, String::new());
    // What the replica obeys, and clients see.
    let retention = async || {
        let obeyed = cluster.broker.replicas.topic("t").unwrap().partition(0).unwrap().settings().retention_ms.unwrap();
        let shown = described(&cluster, TOPIC, "t", "retention.ms").await.unwrap();
        assert_eq!(shown.value.as_deref(), Some(obeyed.to_string().as_str()));
        obeyed
    };
    let (hours, ms) = ("log.retention.hours", "log.retention.ms");
    assert_eq!(alter_one(&cluster, changes(BROKER, "operator", &[(hours, SET, Some("1"))])).await, ok);
    assert_eq!(retention().await, 3_600_000);
    assert_eq!(described(&cluster, BROKER, "0", hours).await.unwrap().config_source, 4, "it is a static setting");
    assert_eq!(described(&cluster, BROKER, "", hours).await, None, "it is no dynamic setting");
    assert_eq!(alter_one(&cluster, changes(BROKER, "", &[(ms, SET, Some("2000"))])).await, ok);
    assert_eq!(retention().await, 2000);
    // AlterConfigs removes all dynamic settings.
    assert_eq!(replace(&cluster, BROKER, "", &[]).await, 0);
    assert_eq!(retention().await, 3_600_000);
    assert_eq!(alter_one(&cluster, changes(BROKER, "operator", &[(hours, DELETE, None)])).await, ok);
    assert_eq!(retention().await, 7 * 24 * 3_600_000);

    let (min, max) = ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms");
    assert_eq!(alter_one(&cluster, changes(BROKER, "", &[(min, SET, Some("9"))])).await, ok);
    assert_eq!(alter_one(&cluster, changes(BROKER, "operator", &[(max, SET, Some("10"))])).await, ok);
    let long = "x".repeat(20_000);
    for (resource, name, value, expected) in [
        ("operator", max, "8", "must not be above"),
        ("", min, "11", "must not be above"),
        ("0", min, "11", "must not be above"),
        ("operator", "num.partitions", "3", "without a restart"),
        ("operator", "cordoned.log.dirs", "*", "cordoned.log.dirs"),
        ("operator", "log.level", &long, "16384 bytes"),
        ("", "log.level", "debug", "does not exist"),
        ("", "operator/log.retention.ms", "1", "does not exist"),
    ] {
        let (code, message) = alter_one(&cluster, changes(BROKER, resource, &[(name, SET, Some(value))])).await;
        assert!(code != 0 && message.contains(expected), "{name} of {resource:?}: {code} {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_settings_are_described_once_they_are_set_and_unsafe_ones_are_rejected() {
    let cluster = Cluster::new(1);
    let (unused, pause) = ("group.coordinator.cached.buffer.max.bytes", "log.cleaner.backoff.ms");
    assert_eq!(described(&cluster, BROKER, "0", unused).await, None);
    let accepted = changes(BROKER, "", &[(unused, SET, Some("600000")), (pause, SET, Some("0"))]);
    assert_eq!(alter_one(&cluster, accepted).await, (0, String::new()));
    let shown = described(&cluster, BROKER, "0", unused).await.unwrap();
    assert_eq!(shown.value.as_deref(), Some("600000"));
    assert!(shown.documentation.unwrap().starts_with("No effect: "));
    assert_eq!(cluster.broker.settings.current_number(&cluster.broker.image(), BrokerId(0), pause), 1);

    let unsafe_change = changes(BROKER, "", &[("max.connection.creation.rate", SET, Some("10"))]);
    let (code, message) = alter_one(&cluster, unsafe_change).await;
    assert!(code != 0 && message.contains("max.connections.per.ip"), "{code} {message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletion_of_topics_can_be_disabled() {
    let cluster = Cluster::with_settings(1, &[("delete.topic.enable", "false")]);
    cluster.topic("t", &[&[0]]).await;
    let by_name = DeleteTopicsRequest { topic_names: vec!["t".into()], ..DeleteTopicsRequest::default() };
    let topics = vec![DeleteTopicState { name: None, topic_id: cluster.image().topic("t").unwrap().id.0 }];
    let by_id = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
    for (request, version, code) in [(&by_name, 2, 42), (&by_name, 3, 73), (&by_id, 6, 73)] {
        assert_eq!(cluster.ask(request, version).await.responses[0].error_code, code);
    }
    assert!(cluster.image().topic("t").is_some());
}
