// SPDX-License-Identifier: Apache-2.0
//! Tests of states that are hard to reach with a real operator. `operator/tests/operator/commands` tests the other
//! states.
use serde_json::{Value, json};

use super::*;

const ID: &str = "1970-01-01T00:00:00Z";

fn change(action: Action) -> Change {
    let kubectl = KubectlOptions::default().in_namespace("shop");
    Change::new(Object::new(Kind::Cluster, "orders"), action, kubectl, Timestamp::UNIX_EPOCH)
}

fn condition(type_: &str, status: &str, reason: &str) -> Value {
    json!({"type": type_, "status": status, "reason": reason, "message": "why"})
}

/// A ready Cluster whose restart and rebalance are complete, with values replaced by their JSON pointers.
fn cluster(edits: &[(&str, Value)]) -> Resource {
    let mut cluster = json!({
        "metadata": {
            "uid": "a", "generation": 2, "deletionTimestamp": null, "managedFields": [],
            "annotations": {"odradek.dev/restart": ID, "odradek.dev/rebalance": ID},
        },
        "spec": {},
        "status": {
            "observedGeneration": 2,
            "rollout": {"restart": ID, "reason": "Complete", "updated": 3, "total": 3},
            "rebalance": {"request": ID, "state": "Complete"},
            "conditions": [
                condition("Ready", "True", "Reconciled"),
                condition("RolloutComplete", "True", "Complete"),
                condition("Balanced", "True", "Complete"),
            ],
        },
    });
    for (pointer, value) in edits {
        *cluster.pointer_mut(pointer).unwrap() = value.clone();
    }
    serde_json::from_value(cluster).unwrap()
}

fn progress(action: Action, edits: &[(&str, Value)]) -> Progress {
    progress::of(&change(action), &cluster(&[]), &cluster(edits))
}

#[track_caller]
fn assert_stopped(progress: &Progress, expected: &str) {
    assert!(matches!(progress, Progress::Stopped(reason) if reason.contains(expected)), "{progress:?}");
}

#[test]
fn a_restart_is_complete_only_if_the_cluster_is_ready_after_it() {
    assert_eq!(progress(Action::Restart, &[]), Progress::Complete);
    let earlier = ("/status/rollout/restart", json!("earlier"));
    let stalled = ("/status/conditions/0", condition("Stalled", "True", "InvalidConfig"));
    assert_eq!(progress(Action::Restart, &[earlier, stalled.clone()]), Progress::NotObserved);
    let expected = "stalled (rollout Complete: 3 of 3 brokers updated): InvalidConfig: why";
    assert_stopped(&progress(Action::Restart, &[stalled]), expected);
    let offline = ("/status/conditions/0", condition("Ready", "False", "PartitionsOffline"));
    assert_eq!(progress(Action::Restart, &[offline]), Progress::Pending("PartitionsOffline: why".to_owned()));
    assert_stopped(&progress(Action::Restart, &[("/metadata/uid", json!("b"))]), "created again");
}

#[test]
fn only_a_restart_continues_without_its_annotation() {
    let rolling = ("/status/conditions/1", condition("RolloutComplete", "False", "Rolling"));
    let removed = ("/metadata/annotations", json!({}));
    let replaced = ("/metadata/annotations", json!({"odradek.dev/restart": "other"}));
    let pending = Progress::Pending("Rolling: why".to_owned());
    assert_eq!(progress(Action::Restart, &[rolling.clone(), removed.clone()]), pending);
    assert_stopped(&progress(Action::Restart, &[rolling, replaced]), "has changed the annotation odradek.dev/restart");
    let earlier = ("/status/rebalance/request", json!("earlier"));
    assert_stopped(&progress(Action::Rebalance, &[earlier, removed]), "has changed the annotation");
}

#[test]
fn a_rebalance_shows_its_moves_or_why_they_fail() {
    let moving = ("/status/rebalance", json!({"state": "Moving", "partitionsRemaining": 4, "bytesRemaining": 2048}));
    let with = |reason| [moving.clone(), ("/status/conditions/2", condition("Balanced", "False", reason))];
    let pending = |text: &str| Progress::Pending(text.to_owned());
    assert_eq!(progress(Action::Rebalance, &with("Moving")), pending("Moving: 4 partitions, 2.0 KiB; why"));
    assert_eq!(progress(Action::Rebalance, &with("BrokersUnreachable")), pending("BrokersUnreachable: why"));
    let paused = [moving, ("/spec", json!({"rebalance": {"paused": true}}))];
    assert_stopped(&progress(Action::Rebalance, &paused), "`odradek resume orders --namespace shop --only rebalance`");
}

#[test]
fn a_resumed_rebalance_does_not_wait_for_an_even_load() {
    let resumed = |state: &str, verdict: &str, status: &str, reason: &str| {
        let rebalance = ("/status/rebalance", json!({"state": state, "automatic": {"reason": verdict}}));
        let balanced = ("/status/conditions/2", condition("Balanced", status, reason));
        progress(Action::Resume(Some(Part::Rebalance)), &[rebalance, balanced])
    };
    for (verdict, status) in [("Waiting", "Unknown"), ("Uneven", "False"), ("Moving", "False")] {
        assert_eq!(resumed("Complete", verdict, status, verdict), Progress::Complete);
        assert_eq!(resumed("Planned", verdict, status, verdict), Progress::Complete);
        assert!(matches!(resumed("Moving", verdict, "False", "Moving"), Progress::Pending(_)));
        assert!(matches!(resumed("Complete", verdict, "False", "BrokersUnreachable"), Progress::Pending(_)));
    }
}

#[test]
fn a_reverted_pause_is_no_success() {
    assert_stopped(&progress(Action::Pause(None), &[]), "has changed spec.paused");
    assert_stopped(&progress(Action::Resume(None), &[("/spec", json!({"paused": true}))]), "has changed spec.paused");
    assert_eq!(progress(Action::Resume(None), &[("/metadata/generation", json!(3))]), Progress::NotObserved);
}

#[test]
fn a_preview_neither_cancels_nor_starts_a_rebalance() {
    let check = |edits: &[(&str, Value)]| change(Action::PreviewRebalance).check(&cluster(edits));
    check(&[]).unwrap();
    let running = check(&[("/status/rebalance/request", json!("earlier"))]).unwrap_err().to_string();
    assert!(running.contains("would cancel the rebalance"), "{running}");
    let fields = json!({"f:metadata": {"f:annotations": {"f:odradek.dev/rebalance": {}}}});
    let warnings = |manager: &str| {
        let edits = [("/metadata/managedFields", json!([{"manager": manager, "fieldsV1": fields}]))];
        // The operator ignores the completed request when the next sync restores it.
        check(&edits).unwrap();
        change(Action::PreviewRebalance).warnings(&cluster(&edits)).concat()
    };
    assert!(warnings("argocd-controller").starts_with("Argo CD applies a manifest"));
    assert_eq!(warnings("kubectl-annotate"), "");
}

#[test]
fn a_preview_compares_the_brokers_before_and_after_the_moves() {
    let preview = json!({
        "before": [{"id": 0, "loadPercent": 145, "volumePercent": 60}, {"id": 1, "loadPercent": 55}],
        "after": [{"id": 1, "loadPercent": 95}, {"id": 0, "loadPercent": 105, "volumePercent": 40}],
    });
    let text = loads_text(&serde_json::from_value(preview).unwrap());
    let expected = "
BROKER  LOAD BEFORE  LOAD AFTER  VOLUME BEFORE  VOLUME AFTER
0       1.45x        1.05x       60%            40%
1       0.55x        0.95x       -              -
";
    assert!(text.starts_with(expected), "{text}");
    assert_eq!(loads_text(&Preview::default()), "");
}
