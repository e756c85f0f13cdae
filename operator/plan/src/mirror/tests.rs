// SPDX-License-Identifier: Apache-2.0
//! Tests of the decisions about a Mirror. `tests/plan/mirrors.rs` sends them to real brokers.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::Mirror;
use odradek_crds::mirror::SentCredentials;
use odradek_model::MirrorId;
use odradek_security::mirror_request::MirrorAction;
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredTopicDescription as Topic};
use serde_json::{Value, json};
use uuid::Uuid;

use super::plan;
use super::status::{MirrorState, status};
use super::validate::{self, HashedCredentials};
use crate::conditions;
use crate::managed::outcome::Outcome;

const ID: MirrorId = MirrorId(Uuid::from_u128(7));
const OTHER_ID: &str = "3u5Ke7bcQ4S1RZJ0PYzwkQ";

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

fn mirror(fields: Value) -> Mirror {
    let source = json!({"bootstrapServers": "a:1, b:2", "authentication": {"type": "plain"}, "secretName": "login"});
    let mut spec = json!({"clusterRef": {"name": "c"}, "source": source, "topics": {"include": ["*"]}});
    k8s_openapi::DeepMerge::merge_from(&mut spec, fields);
    serde_json::from_value(json!({"metadata": {"name": "old", "namespace": "kafka"}, "spec": spec})).unwrap()
}

fn secret(values: &Value) -> Secret {
    serde_json::from_value(json!({"metadata": {"uid": "salt"}, "stringData": values})).unwrap()
}

fn credentials(password: &str) -> HashedCredentials {
    HashedCredentials::read(&mirror(json!({})), Some(&secret(&json!({"username": "u", "password": password})))).unwrap()
}

/// The description of `mirror(json!({}))`, with topics in these states.
fn described(topics: &[(&str, &str)]) -> MirrorDescription {
    let topic = |(name, state): &(&str, &str)| Topic {
        name: (*name).into(),
        state: (*state).into(),
        is_in_sync_point: true,
        ..Topic::default()
    };
    MirrorDescription {
        id: ID.0,
        bootstrap: vec!["a:1".into(), "b:2".into()],
        authentication: "plain".into(),
        topics_include: vec!["*".into()],
        groups_include: vec!["*".into()],
        source_cluster_id: "source".into(),
        has_progress: true,
        sync_point_age_ms: 2000,
        topics: topics.iter().map(topic).collect(),
        ..MirrorDescription::default()
    }
}

fn problem(reason: &str) -> MirrorProblem {
    MirrorProblem { reason: reason.into(), message: "the next step".into(), partition: -1 }
}

fn applied(description: MirrorDescription) -> Outcome<MirrorState> {
    Outcome::Applied(MirrorState {
        description,
        obstacles: Vec::new(),
        credentials: None,
        is_pending: false,
        pause: None,
    })
}

#[test]
fn the_spec_has_defaults_and_reuses_topics_only_for_its_own_mirror() {
    let given = mirror(json!({"bytesPerSecond": "50Mi", "reuse": {"mirrorId": ID.to_string(), "topics": ["a"]}}));
    let spec = validate::spec(&given, Some(ID)).unwrap();
    assert_eq!((spec.bytes_per_second, &spec.reuse[..]), (Some(50 << 20), &["a".to_owned()][..]));
    assert!(spec.groups.matches("any"));
    for id in [None, OTHER_ID.parse().ok()] {
        assert_eq!(validate::spec(&given, id).unwrap().reuse, [""; 0]);
    }
    assert!(!validate::spec(&mirror(json!({"groups": {"include": []}})), None).unwrap().groups.matches("any"));
    assert!(validate::spec(&mirror(json!({"bytesPerSecond": -1})), None).is_err());
}

#[test]
fn only_the_needed_keys_of_the_secret_are_sent_and_no_error_shows_one() {
    let all = secret(&json!({"username": "u", "password": "hunter2", "ca.crt": "unused without TLS", "user.key": "k"}));
    let found = validate::credentials(&mirror(json!({})), Some(&all)).unwrap();
    assert_eq!((found.password.as_deref(), found.ca_pem, found.key_pem), (Some("hunter2"), None, None));
    let error = validate::credentials(&mirror(json!({})), Some(&secret(&json!({"password": "hunter2"})))).unwrap_err();
    assert!(error.message.contains("key username") && !error.message.contains("hunter2"), "{error:?}");
    assert!(!format!("{:?}", credentials("hunter2")).contains("hunter2"));
}

#[test]
fn a_stale_id_is_reported_and_ends_nothing() {
    let (present, stale) = (described(&[("a", Topic::MIRRORING)]), json!({"mirrorId": OTHER_ID, "topics": ["a"]}));
    let given = mirror(json!({"promote": stale, "failover": stale, "reuse": stale}));
    assert_eq!((plan::failover(&given, &present), plan::promotion(&given, &present)), (None, None));
    let reasons: Vec<_> = plan::ignored(&given, &present).iter().map(|error| error.reason).collect();
    assert_eq!(reasons, ["StaleMirrorId"; 3]);
}

#[test]
fn a_failover_of_named_topics_never_becomes_one_of_all() {
    let present = described(&[("a", Topic::FAILED_OVER), ("b", Topic::PROMOTING), ("c", Topic::MIRRORING)]);
    let given = |topics: Value| mirror(json!({"failover": {"mirrorId": ID.to_string(), "topics": topics}}));
    let of = |topics: Vec<String>| Some(MirrorAction::Failover { topics, is_forced: false });
    for done in [json!([]), json!(["a"]), json!(["typo"])] {
        assert_eq!(plan::failover(&given(done), &present), None);
    }
    let with_typo = given(json!(["a", "b", "typo"]));
    assert_eq!(plan::failover(&with_typo, &present), of(vec!["b".to_owned()]));
    assert_eq!(plan::ignored(&with_typo, &present)[0].reason, "UnknownTopic");
    assert_eq!(plan::failover(&given(Value::Null), &present), of(Vec::new()));
}

#[test]
fn a_promotion_is_sent_once_and_waits_for_checks() {
    let given = mirror(json!({"promote": {"mirrorId": ID.to_string()}}));
    let is_due = |state| plan::promotion(&given, &described(&[("a", state), ("b", Topic::SKIPPED)])).is_some();
    assert!(is_due(Topic::COPYING) && is_due(Topic::MIRRORING));
    assert!(![Topic::CHECKING, Topic::PROMOTING, Topic::PROMOTED, Topic::FAILED_OVER].into_iter().any(is_due));
}

#[test]
fn credentials_are_sent_when_they_change_or_are_lost_and_only_then() {
    let sent = SentCredentials { hash: credentials("old").hash, sent_at: at(0) };
    let sends = |fields: Value, password: Option<&str>, present: &MirrorDescription, second| {
        let spec = validate::spec(&mirror(fields), None).unwrap();
        let update = plan::update(spec, password.map(credentials).as_ref(), Some(&sent), present, &at(second));
        update.map(|update| matches!(update, MirrorAction::Update { credentials: Some(_), .. }))
    };
    let (present, moved) = (described(&[]), json!({"source": {"bootstrapServers": "c:3"}}));
    assert_eq!(sends(json!({}), Some("old"), &present, 1000), None);
    assert_eq!(sends(json!({}), Some("new"), &present, 1), Some(true));
    assert_eq!(sends(moved.clone(), Some("old"), &present, 1), Some(true));
    assert_eq!(sends(moved, None, &present, 1), None);
    assert_eq!(sends(json!({"state": "Paused"}), None, &present, 1), Some(false));
    let lost = MirrorDescription { problems: vec![problem(MirrorProblem::CREDENTIALS_NEEDED)], ..present };
    assert_eq!([59, 60].map(|second| sends(json!({}), Some("old"), &lost, second)), [None, Some(true)]);
}

#[test]
fn the_conditions_have_the_reasons_of_the_brokers() {
    let reasons = |state: &str, found: Option<&str>, sync_point_age_ms| {
        let problems = found.map(problem).into_iter().collect();
        let description = MirrorDescription { problems, sync_point_age_ms, ..described(&[("a", state)]) };
        let all = status(&mirror(json!({})), &applied(description), &at(1000)).conditions;
        ["Ready", "Stalled", "CaughtUp"].map(|type_| conditions::find(&all, type_).unwrap().reason.clone())
    };
    let (down, diverged) = (MirrorProblem::SOURCE_UNAVAILABLE, MirrorProblem::DIVERGED);
    assert_eq!(reasons(Topic::COPYING, Some(MirrorProblem::SKIPPED), 0), ["Reconciled", "Reconciled", "Copying"]);
    assert_eq!(reasons(Topic::MIRRORING, None, 0), ["Reconciled", "Reconciled", "CaughtUp"]);
    assert_eq!(reasons(Topic::PROMOTING, None, 0), ["Promoting", "Progressing", "CaughtUp"]);
    assert_eq!(reasons(Topic::MIRRORING, Some(down), 61_000), [down, "Progressing", "Lagging"]);
    assert_eq!(reasons(Topic::MIRRORING, Some(diverged), -1), [diverged, diverged, "Lagging"]);
    assert_eq!(reasons(Topic::FAILED_OVER, Some(down), -1), ["Reconciled", "Reconciled", "Ended"]);
}

#[test]
fn figures_alone_change_the_status_once_a_minute() {
    let with_lag = |lag: i64| {
        let mut description = described(&[("a", Topic::MIRRORING); 12]);
        description.topics.iter_mut().zip(0..).for_each(|(topic, more)| topic.lag = lag + more);
        applied(description)
    };
    let mut given = mirror(json!({}));
    let first = status(&given, &with_lag(1), &at(1000));
    assert_eq!((first.lags.len(), first.lags[0].lag, &first.sync_point), (10, 12, &Some(at(997))));
    given.status = Some(first.clone());
    assert_eq!(status(&given, &with_lag(5), &at(1059)), first);
    assert_eq!(status(&given, &with_lag(5), &at(1060)).lags[0].lag, 16);
    let promoted = status(&given, &applied(described(&[("a", Topic::PROMOTED)])), &at(1001));
    assert_eq!(promoted.topics.unwrap().promoted, 1);
}
