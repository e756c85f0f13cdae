// SPDX-License-Identifier: Apache-2.0
//! Log levels that change at run time (KIP-412).
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::path::Path;
use std::time::Duration;

use odradek_wire::messages::{
    ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource, IncrementalAlterConfigsRequest,
};

use crate::settings::{APPEND, DELETE, SET, TOPIC, alter, alter_one, changes, described};
use crate::support::cluster::Cluster;
use crate::support::{Folder, ManualClock, answer};

const LOGGER: i8 = ConfigResourceType::BrokerLogger as i8;

async fn set(cluster: &Cluster, logger: &str, value: &str) {
    assert_eq!(alter_one(cluster, changes(LOGGER, "0", &[(logger, SET, Some(value))])).await, (0, String::new()));
}

async fn level(cluster: &Cluster, logger: &str) -> String {
    described(cluster, LOGGER, "0", logger).await.unwrap().value.unwrap().to_string()
}

async fn note(cluster: &Cluster, logger: &str) -> String {
    described(cluster, LOGGER, "0", logger).await.unwrap().documentation.unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_logger_inherits_the_level_of_its_longest_prefix_under_each_of_its_names() {
    let cluster = Cluster::new(1);
    let shown = described(&cluster, LOGGER, "0", "kafka.cluster.Replica").await.unwrap();
    assert_eq!((shown.value.as_deref(), shown.config_source, shown.synonyms.len()), (Some("INFO"), 6, 0));
    for (logger, value) in [("kafka.network.SocketServer", "FATAL"), ("kafka", "TRACE"), ("root", "WARN")] {
        set(&cluster, logger, value).await;
    }
    for (logger, expected) in [("odradek_net", "FATAL"), ("kafka.log.LogCleaner", "TRACE"), ("root", "WARN")] {
        assert_eq!(level(&cluster, logger).await, expected, "{logger}");
    }
    assert_eq!(alter_one(&cluster, changes(LOGGER, "0", &[("odradek_net", DELETE, Some(""))])).await.0, 0);
    assert_eq!(level(&cluster, "kafka.network.SocketServer").await, "TRACE");
    for configured in ["INFO", "DEFAULT"] {
        set(&cluster, "root", "DEBUG").await;
        set(&cluster, "root", configured).await;
        assert_eq!(note(&cluster, "root").await, "Set by the configuration.");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_level_returns_after_a_duration() {
    let cluster = Cluster::new(1);
    let advance = |milliseconds| {
        cluster.clock.advance(milliseconds);
        cluster.broker.platform.loggers.expire(cluster.broker.platform.clock.monotonic())
    };
    for value in ["WARN", "TRACE for 1s", "DEBUG for 10m"] {
        set(&cluster, "root", value).await;
    }
    set(&cluster, "odradek_log", "DEBUG for 1h").await;
    set(&cluster, "odradek_log", "ERROR").await;
    assert!(advance(300_000).unwrap() <= Duration::from_mins(5));
    assert_eq!(level(&cluster, "root").await, "DEBUG");
    assert!(note(&cluster, "root").await.starts_with("Set at run time, for another "));
    assert_eq!(advance(300_000), None);
    assert_eq!([level(&cluster, "root").await, level(&cluster, "odradek_log").await], ["WARN", "ERROR"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_change_or_a_validation_changes_no_level() {
    let cluster = Cluster::new(2);
    let valid = ("odradek_log", SET, Some("DEBUG"));
    for (id, change, code, expected) in [
        ("0", ("odradek_nett", SET, Some("DEBUG")), 40, "odradek_net, odradek_partition"),
        ("0", ("odradek_nett", DELETE, None), 40, "does not exist"),
        ("0", ("", SET, Some("DEBUG")), 40, "does not exist"),
        ("0", ("root", SET, Some("OFF")), 40, "TRACE, DEBUG"),
        ("0", ("root", SET, Some("DEBUG for 0s")), 40, "duration"),
        ("0", ("root", SET, Some("DEBUG for 10")), 40, "duration"),
        ("0", ("root", SET, Some("DEBUG for 9223372036854775807d")), 40, "duration"),
        ("0", ("root", SET, None), 42, "needs a level"),
        ("0", ("root", DELETE, None), 42, "DEFAULT"),
        ("0", ("root", APPEND, Some("DEBUG")), 42, "set or deleted"),
        ("0", valid, 42, "at most once"),
        ("1", ("root", SET, Some("DEBUG")), 42, "expected 0"),
        ("", ("root", SET, Some("DEBUG")), 42, "expected 0"),
    ] {
        let (found, message) = alter_one(&cluster, changes(LOGGER, id, &[valid, change])).await;
        assert!(found == code && message.contains(expected), "{change:?} of {id:?}: {found} {message}");
    }
    let resource = changes(LOGGER, "0", &[valid]);
    assert!(alter(&cluster, vec![resource.clone(); 2]).await.iter().all(|(code, _)| *code == 42));
    let validation = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: true };
    assert_eq!(cluster.ask(&validation, 1).await.responses[0].error_code, 0);
    assert_eq!(level(&cluster, "odradek_log").await, "INFO");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_other_resources_of_a_request_need_a_controller() {
    let logger = changes(LOGGER, "0", &[("root", SET, Some("DEBUG"))]);
    let folder = Folder::new();
    let request = IncrementalAlterConfigsRequest { resources: vec![logger.clone()], validate_only: false };
    assert_eq!(answer(&folder.broker(ManualClock::new()), &request, 1).responses[0].error_code, 0);

    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    let topic = changes(TOPIC, "t", &[("retention.ms", SET, Some("5"))]);
    assert_eq!(alter(&cluster, vec![topic, logger]).await, [(0, String::new()), (0, String::new())]);
    assert!(cluster.image().topic("t").unwrap().overrides.contains_key("retention.ms"));
    assert_eq!(level(&cluster, "root").await, "DEBUG");
}

/// Renaming a module would otherwise leave a logger that has no effect.
#[tokio::test(flavor = "multi_thread")]
async fn each_logger_names_a_crate_or_a_module() {
    let resource =
        DescribeConfigsResource { resource_type: LOGGER, resource_name: "0".into(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let loggers = Cluster::new(1).ask(&request, 4).await.results.remove(0).configs;
    assert!(!loggers.is_empty());
    for target in loggers.iter().filter_map(|logger| logger.name.strip_prefix("odradek_")) {
        let (package, module) = target.split_once("::").unwrap_or((target, "lib"));
        let exists = |separator: &str| {
            let path = format!("../{}/src/{}", package.replace('_', separator), module.replace("::", "/"));
            Path::new(&path).is_dir() || Path::new(&path).with_extension("rs").is_file()
        };
        assert!(exists("-") || exists("/"), "{target}");
    }
}
