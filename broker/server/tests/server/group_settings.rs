// SPDX-License-Identifier: Apache-2.0
//! Settings of groups: changes, descriptions, bounds and permissions.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_coordinator_tasks::MetadataChange;
use odradek_wire::messages::{
    AlterConfigsRequest, AlterConfigsResource, ConfigResourceType, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, ReplacedConfigs,
};

use crate::authorization::{SETTINGS, ask_as};
use crate::settings::{DELETE, SET, alter, alter_one, changes, described};
use crate::support::cluster::Cluster;

const GROUP: i8 = ConfigResourceType::Group as i8;
const SESSION: &str = "consumer.session.timeout.ms";

pub(crate) fn set(group: &str, name: &str, value: &str) -> AlterConfigsResource {
    changes(GROUP, group, &[(name, SET, Some(value))])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_of_a_group_overrides_that_of_the_broker() {
    let cluster = Cluster::with_settings(1, &[("group.consumer.session.timeout.ms", "50000")]);
    let session = async |group| {
        let setting = described(&cluster, GROUP, group, SESSION).await.unwrap();
        let sources: Vec<_> = setting.synonyms.iter().map(|synonym| synonym.source).collect();
        format!("{} from {} of {sources:?}", setting.value.unwrap(), setting.config_source)
    };
    let listed = async || {
        let listed = cluster.ask(&ListConfigResourcesRequest { resource_types: vec![GROUP] }, 1).await;
        listed.config_resources.iter().map(|group| group.resource_name.to_string()).collect::<Vec<_>>()
    };
    let size = cluster.image().size();
    assert_eq!(alter_one(&cluster, set("g", SESSION, " 055000")).await.0, 0);
    assert_eq!(session("g").await, "55000 from 8 of [8, 4, 5]");
    assert_eq!(session("other").await, "50000 from 4 of [4, 5]");
    let without_broker_setting = described(&cluster, GROUP, "g", "share.auto.offset.reset").await.unwrap();
    assert_eq!(without_broker_setting.synonyms[0].source, 5);
    let internal = "streams.num.warmup.replicas";
    assert!(described(&cluster, GROUP, "g", internal).await.is_none());
    assert_eq!(alter_one(&cluster, set("g", internal, "5")).await.0, 0);
    assert!(described(&cluster, GROUP, "g", internal).await.is_some());
    assert_eq!(listed().await, ["g"]);
    assert!(cluster.image().size() > size);

    let resources = vec![ReplacedConfigs { resource_type: GROUP, resource_name: "g".into(), configs: Vec::new() }];
    cluster.ask(&AlterConfigsRequest { resources, validate_only: false }, 2).await;
    assert_eq!((listed().await, cluster.image().size()), (Vec::new(), size));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_and_forbidden_changes_are_refused() {
    let cluster =
        Cluster::with_settings(1, &[SETTINGS[0], SETTINGS[1], ("group.consumer.min.session.timeout.ms", "3000")]);
    for (change, code, text) in [
        (set("g", "streams.session.timeout.ms", "44999"), 40, "group.streams.min.session.timeout.ms (45000)"),
        (set("g", SESSION, "5000"), 40, "heartbeat.interval.ms (5000), but is"),
        (set("g", "streams.num.standby.replicas", "3"), 40, "group.streams.max.standby.replicas (2)"),
        (set("g", "streams.assignor.name", "uniform"), 40, "sticky"),
        (set("g", SESSION, "soon"), 40, "must be an integer"),
        (set("g", "no.such.setting", "50000"), 40, "supported: consumer."),
        (set("g", "share.delivery.count.limit", "0"), 40, "from 1 to 1000"),
        (set("g", "share.retry.backoff.ms", "600001"), 40, "share.retry.backoff.max.ms (600000)"),
        (set("g", "share.delivery.count.limit", "1001"), 40, "group.share.max.delivery.count.limit (1000)"),
        (set("g", "share.record.lock.duration.ms", "43200001"), 40, "max.record.lock.duration.ms (43200000)"),
        (set("g", "share.auto.offset.reset", "by_duration:1h"), 40, "by_duration:PT1H"),
        (set(&"g".repeat(513), SESSION, "50000"), 40, "512 bytes"),
        (set("", SESSION, "50000"), 42, "no default settings"),
    ] {
        let refusal = alter_one(&cluster, change).await;
        assert!(refusal.0 == code && refusal.1.contains(text), "{refusal:?}");
    }
    let request = IncrementalAlterConfigsRequest { resources: vec![set("g", SESSION, "50000")], validate_only: false };
    assert_eq!(ask_as(&cluster, "alice", request).await.responses[0].error_code, 30);
    assert_eq!(cluster.image().groups_with_settings().len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_groups_with_settings_is_limited() {
    let cluster = Cluster::new(1);
    let outcomes = alter(&cluster, (0..=10_000).map(|id| set(&id.to_string(), SESSION, "50000")).collect()).await;
    assert_eq!((outcomes[9_999].0, outcomes[10_000].0), (0, 44));
    assert_eq!(alter_one(&cluster, set("new", SESSION, "50000")).await.0, 44);
    assert_eq!(alter_one(&cluster, changes(GROUP, "0", &[(SESSION, DELETE, None)])).await.0, 0);
    assert_eq!(alter_one(&cluster, set("new", SESSION, "50000")).await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn coordinators_follow_the_dynamic_default_of_the_assignment_interval() {
    let cluster = Cluster::new(1);
    for group_type in ["consumer", "share", "streams"] {
        let name = format!("{group_type}.assignment.interval.ms");
        let default = format!("group.{name}");
        let of_broker = |id, operation, value| {
            changes(ConfigResourceType::Broker as i8, id, &[(default.as_str(), operation, value)])
        };
        assert_eq!(alter_one(&cluster, of_broker("", SET, Some("15001"))).await.0, 42);
        for (change, expected) in [
            (of_broker("", SET, Some("2000")), "2000"),
            (of_broker("0", SET, Some("1500")), "1500"),
            (of_broker("0", DELETE, None), "2000"),
            (set("g", &name, "3000"), "3000"),
        ] {
            let before = cluster.image();
            assert_eq!(alter_one(&cluster, change).await.0, 0);
            let seen = MetadataChange::between(&before, &cluster.image(), cluster.broker.id).unwrap();
            assert_eq!(seen.metadata.group_config("g", &name), Some(expected));
            assert_eq!(described(&cluster, GROUP, "g", &name).await.unwrap().value.as_deref(), Some(expected));
        }
    }
}
