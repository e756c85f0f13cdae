// SPDX-License-Identifier: Apache-2.0
//! Tests of the ways in which the settings of a spec reach the brokers.

use super::*;

fn settings(fields: &str) -> BrokerSettings {
    annotated(fields, "{}")
}

fn annotated(fields: &str, annotations: &str) -> BrokerSettings {
    let spec = format!("{{replicas: 3, listeners: [], storage: {{type: ephemeral}}, {fields}}}");
    BrokerSettings::new(&yaml(&spec), &yaml(annotations))
}

fn yaml<T: serde::de::DeserializeOwned>(text: &str) -> T {
    serde_yaml::from_str(text).unwrap()
}

fn view(operator_settings: &str) -> ClusterView {
    ClusterView { operator_settings: yaml(operator_settings), ..ClusterView::default() }
}

#[test]
fn a_setting_is_either_in_the_file_or_changed_at_once() {
    let spec = settings("config: {num.partitions: 3, log.retention.hours: 1, log.cleaner.backoff.ms: 5}");
    assert_eq!(spec.for_file(&BTreeMap::new()), yaml("{num.partitions: '3'}"));
    let applied = "{log.retention.hours: '1', log.cleaner.backoff.ms: '5'}";
    assert_eq!(spec.changes(&view("{}")), yaml(applied));
    assert_eq!(spec.changes(&view(applied)), BTreeMap::new());
    let earlier = view("{log.retention.ms: '-1', log.cleaner.backoff.ms: '5', log.level: debug}");
    assert_eq!(spec.changes(&earlier), yaml("{log.retention.hours: '1', log.retention.ms: null, log.level: null}"));
    let file = yaml("{num.partitions: '3', fetch.max.bytes: '2048', super.users: 'User:a'}");
    assert_eq!(spec.changed_in_file(&file), ["fetch.max.bytes"]);
}

#[test]
fn only_an_annotation_with_a_clear_meaning_ends_a_bucket_conflict() {
    let both = annotated("config: {}", "{odradek.dev/adopt-bucket: '42', odradek.dev/resume-bucket: '7'}");
    let sent = "{remote.log.adopt.stall.id: '42', remote.log.resume.stall.id: '7'}";
    assert_eq!((both.refusal(), both.changes(&view("{}"))), (None, yaml(sent)));
    assert!(both.for_file(&BTreeMap::new()).is_empty());
    for (config, annotations, expected) in [
        ("{}", "{odradek.dev/adopt-bucket: 'true'}", "must be the id"),
        ("{}", "{odradek.dev/resume-bucket: '-1'}", "must be the id"),
        ("{}", "{odradek.dev/adopt-bucket: '42', odradek.dev/resume-bucket: '042'}", "remove one"),
        ("{remote.log.adopt.stall.id: 42}", "{}", "one-time command"),
        ("{no.such: 1}", "{}", "unsupported"),
    ] {
        let refused = annotated(&format!("config: {config}"), annotations);
        assert!(refused.refusal().unwrap().contains(expected), "{refused:?}");
        // An approval that the annotations no longer give is withdrawn at once.
        let withdrawn = yaml("{remote.log.adopt.stall.id: null, remote.log.resume.stall.id: null}");
        assert_eq!(refused.changes(&view(sent)), withdrawn, "{refused:?}");
    }
}

#[test]
fn unused_settings_do_not_reach_the_brokers() {
    let spec = settings("config: {replica.selector.class: a.B, metric.reporters: a.C}");
    assert_eq!((spec.refusal(), spec.notices().len()), (None, 2));
    assert!(spec.for_file(&BTreeMap::new()).is_empty() && spec.changes(&view("{}")).is_empty());
    let refusal = settings("config: {ssl.key.password: hunter2}").refusal().unwrap();
    assert!(refusal.contains("listeners and their security") && !refusal.contains("hunter2"), "{refusal}");
}

#[test]
fn a_refused_key_keeps_its_value_and_all_others_are_applied() {
    let spec = settings(
        "config: {no.such: 1, num.partitions: many, fetch.max.bytes: 2048, log.roll.ms: soon, message.max.bytes: 9}",
    );
    let file = spec.for_file(&yaml("{num.partitions: '3', group.max.size: '5'}"));
    assert_eq!(file, yaml("{num.partitions: '3', fetch.max.bytes: '2048', group.max.size: '5'}"));
    let present = view("{log.roll.ms: '1000', log.segment.bytes: '2000000'}");
    assert_eq!(spec.changes(&present), yaml("{message.max.bytes: '9'}"));

    let present = yaml("{replica.fetch.wait.max.ms: '40000', replica.lag.time.max.ms: '50000'}");
    assert_eq!(settings("config: {replica.fetch.wait.max.ms: long}").for_file(&present), present);
}

#[test]
fn a_misspelt_key_does_not_shorten_the_retention() {
    let present = view("{log.retention.ms: '-1'}");
    for config in ["{log.retention.sm: -1}", "{retention.ms: -1}", "{log.retention.hours: forever}"] {
        let spec = settings(&format!("config: {config}"));
        assert_eq!(spec.changes(&present), BTreeMap::new(), "{config}");
        assert_eq!(spec.postponed_removals(&present.operator_settings), ["log.retention.ms"]);
    }
    assert_eq!(settings("config: {}").changes(&present), yaml("{log.retention.ms: null}"));
}

#[test]
fn a_misspelt_key_resets_no_setting() {
    let spec = settings("config: {offsets.retention.minute: 99999, min.insync.replica: 3}");
    let present = view("{min.insync.replicas: '3', log.flush.interval.messages: '1', log.level: debug}");
    assert_eq!(spec.changes(&present), yaml("{log.level: null}"), "spec.logging is another field");
    let file = yaml("{offsets.retention.minutes: '99999', super.users: 'User:a'}");
    assert_eq!(spec.for_file(&file), yaml("{offsets.retention.minutes: '99999'}"));
    assert_eq!(spec.changed_in_file(&file), Vec::<String>::new());
    assert_eq!(spec.postponed_removals(&file), ["offsets.retention.minutes"]);
    assert_eq!(settings("config: {}").for_file(&file), BTreeMap::new());
}

#[test]
fn an_accepted_synonym_replaces_a_setting_although_a_key_is_refused() {
    let spec = settings("config: {log.retention.hours: 72, no.such: 1}");
    let present = view("{log.retention.ms: '1000'}");
    assert_eq!(spec.changes(&present), yaml("{log.retention.hours: '72', log.retention.ms: null}"));
    assert_eq!(spec.postponed_removals(&present.operator_settings), Vec::<String>::new());
    let both = view("{log.retention.ms: '-1', log.retention.hours: '72'}");
    assert_eq!(spec.changes(&both), BTreeMap::new(), "the refused key may be a misspelt log.retention.ms");
}

#[test]
fn log_levels_become_one_filter() {
    let spec = settings("logging: {level: warn, loggers: [{name: 'odradek_net::listener', level: debug}]}");
    assert_eq!(spec.changes(&view("{}")), yaml("{log.level: 'warn,odradek_net::listener=debug'}"));
    assert_eq!(settings("logging: {loggers: [{name: a, level: trace}]}").log_levels.unwrap(), "info,a=trace");
}

#[test]
fn client_metrics_are_switched_on_and_off_without_a_restart() {
    let spec = settings("clientMetrics: {intervalSeconds: 5, otlpEndpoint: 'http://c:4318'}");
    let applied = "{client.metrics.enable: 'true', client.metrics.interval.ms: '5000', \
                   client.metrics.otlp.endpoint: 'http://c:4318'}";
    assert_eq!(spec.changes(&view("{}")), yaml(applied));
    assert_eq!(spec.for_file(&BTreeMap::new()), BTreeMap::new());
    let removed = settings("config: {}").changes(&view(applied));
    assert!(removed.len() == 3 && removed.values().all(Option::is_none), "{removed:?}");
}

#[test]
fn only_settings_of_administrators_override_the_spec() {
    let dynamic_settings = yaml(
        "{log.retention.ms: {allBrokers: false, brokers: [2]}, log.segment.bytes: {allBrokers: true, brokers: []},
          cordoned.log.dirs: {allBrokers: false, brokers: [1]},
          follower.replication.throttled.rate: {allBrokers: true, brokers: []}}",
    );
    let view = ClusterView { dynamic_settings, ..ClusterView::default() };
    let config = "config: {log.retention.hours: 1, follower.replication.throttled.rate: 5}";
    let spec = settings(&format!("{config}, rebalance: {{throttleBytesPerSec: 9}}"));
    let retention = DynamicSetting { name: "log.retention.ms".into(), broker: Some(2) };
    assert_eq!(spec.overrides(&view), [("log.retention.hours", retention)]);
    assert_eq!(spec.additions(&view), ["log.segment.bytes".to_owned()].into());
    assert_eq!(settings(config).overrides(&view).len(), 2);
}

/// A setting that moves out of the file restarts brokers when the operator is updated, and older brokers refuse it.
#[test]
fn the_settings_that_need_no_restart_are_fixed_for_a_version() {
    let of_topics = TopicSettings::descriptions().iter().flat_map(|topic| topic.broker_settings);
    let own = odradek_model::BROKER_SETTINGS.iter().map(|setting| setting.name);
    let names = own.chain(of_topics.map(|synonym| synonym.name)).filter(|name| operator_setting(name).is_some());
    let count = names.collect::<BTreeSet<_>>().len();
    assert_eq!(count, 71, "after a release, a change has to depend on the version of the brokers");
}
