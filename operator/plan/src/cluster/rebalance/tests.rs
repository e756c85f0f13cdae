// SPDX-License-Identifier: Apache-2.0
//! Tests of when replicas move, and of what the status says about it.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::{ObservedCluster, validate};
use crate::placement::{LayoutBroker, LayoutPartition};

const MIB: u64 = 1024 * 1024;

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

/// A Cluster whose brokers 0 to `existing` - 1 exist.
struct Scene {
    cluster: Cluster,
    observed: ObservedCluster,
    layout: Layout,
    load_problem: Option<ReportProblem>,
}

impl Scene {
    /// The brokers 0 to 2 have replicas of 6 partitions.
    fn new(existing: i32, spec: &Value) -> Self {
        let mut object = json!({
            "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster",
            "metadata": {"name": "c", "namespace": "n", "uid": "6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10"},
            "spec": {
                "version": env!("CARGO_PKG_VERSION"), "replicas": existing,
                "listeners": [{"name": "plain", "port": 9092, "type": "internal"}], "storage": {"type": "ephemeral"},
            },
            "status": {"rebalance": {"state": "Complete", "brokers": [0, 1, 2]}},
        });
        for (name, value) in spec.as_object().unwrap() {
            object["spec"][name] = value.clone();
        }
        let stateful_set = json!({"metadata": {"annotations": {"odradek.dev/cluster-id": "own"}}});
        let stateful_sets = (0..existing).map(|id| (id, serde_json::from_value(stateful_set.clone()).unwrap()));
        Self {
            cluster: serde_json::from_value(object).unwrap(),
            observed: ObservedCluster { stateful_sets: stateful_sets.collect(), ..ObservedCluster::default() },
            load_problem: None,
            layout: Layout {
                brokers: (0..existing)
                    .map(|id| LayoutBroker { id, is_alive: true, ..LayoutBroker::default() })
                    .collect(),
                partitions: (0..6).map(|index| partition(index, &[index % 3, (index + 1) % 3])).collect(),
                measurement: None,
            },
        }
    }

    fn valid(&self) -> ValidatedCluster {
        validate::validate(&self.cluster, &self.observed, &OperatorSettings::for_tests())
    }

    fn decide(&mut self, has_begun: bool, second: i64) -> Decision {
        let valid = self.valid();
        let reasons = Reasons::of(&self.cluster, &valid);
        let decision = decide(&self.cluster, &valid, &reasons, &self.layout, self.load_problem, has_begun, &at(second));
        self.cluster.status.get_or_insert_default().rebalance = Some(decision.status.clone());
        decision
    }
}

fn partition(index: i32, replicas: &[i32]) -> LayoutPartition {
    LayoutPartition {
        topic: "t".into(),
        index,
        replicas: replicas.to_vec(),
        has_leader: true,
        bytes: MIB,
        ..LayoutPartition::default()
    }
}

#[test]
fn without_a_reason_nothing_moves() {
    let scene = Scene::new(3, &json!({}));
    assert!(!Reasons::of(&scene.cluster, &scene.valid()).any());
    let without = Scene::new(5, &json!({"rebalance": {"onScale": false}}));
    assert!(!Reasons::of(&without.cluster, &without.valid()).any());
    let mut new = Scene::new(5, &json!({}));
    new.cluster.status = None;
    let valid = new.valid();
    assert!(!Reasons::of(&new.cluster, &valid).any(), "the brokers of a new Cluster have nothing to share");
    assert_eq!(idle_status(&new.cluster, &valid).brokers, [0, 1, 2, 3, 4]);
}

#[test]
fn new_brokers_get_their_share_once_all_of_them_have_joined() {
    let mut scene = Scene::new(5, &json!({}));
    let last = scene.layout.brokers.pop().unwrap();
    let waiting = scene.decide(false, 10);
    assert_eq!((waiting.moves.len(), waiting.status.state.as_str()), (0, state::MOVING));
    assert!(waiting.status.message.unwrap().contains("waiting for broker(s) 4"));

    scene.layout.brokers.push(last);
    let moving = scene.decide(false, 20);
    assert_eq!(moving.status.bytes_remaining, Some(4 * MIB as i64));
    for next in &moving.moves {
        scene.layout.apply(next);
    }
    let complete = scene.decide(false, 30).status;
    assert_eq!((complete.state.as_str(), complete.brokers), (state::COMPLETE, vec![0, 1, 2, 3, 4]));
    assert!(!Reasons::of(&scene.cluster, &scene.valid()).any());
}

#[test]
fn scaling_waits_for_a_window_unless_it_is_requested_or_replaces_lost_replicas() {
    let windows = json!({"windows": [{"start": "02:00", "end": "04:00"}]});
    let waiting = |replicas: i32| {
        let mut scene = Scene::new(replicas.max(3), &json!({"replicas": replicas, "maintenance": windows}));
        let Decision { moves, status, .. } = scene.decide(false, 0);
        assert_eq!((moves.len(), status.state.as_str(), status.started_at), (0, maintenance::WAITING, None));
        assert!(status.message.unwrap().contains("opens on Thursday, 1970-01-01 at 02:00 (UTC)"));
        scene
    };
    let request = |scene: &mut Scene, value: &str| {
        scene.cluster.annotations_mut().insert(names::REBALANCE_ANNOTATION.into(), value.into());
        scene.decide(false, 0).moves.len()
    };
    for replicas in [2, 4] {
        let mut scene = waiting(replicas);
        assert_eq!(request(&mut scene, "dry-run"), 0);
        assert_ne!(request(&mut scene, "now"), 0);

        let mut scene = waiting(replicas);
        scene.observed.time = at(2 * 3600).0;
        assert!(!scene.decide(false, 0).moves.is_empty());
    }
    let mut scene = waiting(2);
    scene.layout.brokers[2].is_alive = false;
    assert!(!scene.decide(true, 0).moves.is_empty());
}

/// Broker 0 was alone, and has 12 partitions of `t`. The 50 of `__consumer_offsets` are on the brokers 0 and 1 so far.
fn growing_from_one_broker(existing: i32, spec: &Value) -> Scene {
    let mut scene = Scene::new(existing, spec);
    scene.cluster.status.as_mut().unwrap().rebalance.as_mut().unwrap().brokers = vec![0];
    let offsets = (0..50).map(|index| LayoutPartition {
        topic: odradek_model::OFFSETS_TOPIC.into(),
        bytes: if index == 6 { 12 * MIB } else { 0 },
        ..partition(index, &[0, 1])
    });
    scene.layout.partitions = offsets.chain((0..12).map(|index| partition(index, &[0]))).collect();
    scene
}

#[test]
fn a_broker_that_gets_internal_replicas_first_still_gets_its_share_of_other_topics() {
    let mut scene = growing_from_one_broker(3, &json!({}));
    let reconcile = |scene: &mut Scene| {
        for second in 0..100 {
            for next in &scene.decide(false, second).moves {
                scene.layout.apply(next);
            }
        }
        scene.decide(false, 100).status
    };
    let before = reconcile(&mut scene);
    for partition in &mut scene.layout.partitions[..50] {
        partition.replicas = vec![0, 1, 2];
    }
    assert_eq!(reconcile(&mut scene).state, state::COMPLETE);
    let shares = [0, 1, 2].map(|broker| scene.layout.replicas_on(broker) - 50);
    assert!(shares.iter().all(|share| (3..=5).contains(share)), "{shares:?}");
    assert!(before.message.unwrap().ends_with("waiting for the controller to add replicas to __consumer_offsets-0"));
}

#[test]
fn nothing_waits_for_internal_replicas_that_the_controller_cannot_add() {
    let mut two_brokers = growing_from_one_broker(2, &json!({}));
    let mut cordoned = growing_from_one_broker(3, &json!({}));
    cordoned.layout.brokers[2].is_cordoned = true;
    let mut leaderless = growing_from_one_broker(3, &json!({}));
    for partition in &mut leaderless.layout.partitions[..50] {
        partition.has_leader = false;
    }
    let mut leaving = growing_from_one_broker(4, &json!({"replicas": 3, "decommission": [1]}));
    for (case, scene) in [&mut two_brokers, &mut cordoned, &mut leaderless, &mut leaving].into_iter().enumerate() {
        let decision = scene.decide(false, 10);
        assert!(!decision.moves.is_empty(), "case {case}: {decision:?}");
    }
}

#[test]
fn an_impossible_wish_changes_nothing_and_names_the_partition() {
    let mut scene = Scene::new(3, &json!({"replicas": 1}));
    let refused = scene.decide(false, 10);
    assert_eq!((refused.cordon, refused.moves.len()), (false, 0));
    let failure = refused.blocked.unwrap();
    assert_eq!((failure.reason, failure.stalled), ("TooFewBrokers", true));
    assert!(failure.message.contains("broker(s) 1, 2 cannot leave: t-0 has 2 replicas"), "{}", failure.message);
    assert_eq!(refused.status.state, state::BLOCKED);
    // What moves already goes on, without the partitions that cannot.
    scene.layout.partitions[0].replicas = vec![2];
    let begun = scene.decide(true, 20);
    assert_eq!((begun.cordon, begun.moves.len()), (true, 1));
}

#[test]
fn the_estimate_follows_the_speed_so_far() {
    let mut scene = Scene::new(3, &json!({"replicas": 2}));
    let first = scene.decide(false, 100);
    assert_eq!((first.cordon, first.moves.len()), (true, 4));
    assert_eq!((first.status.bytes_total, first.status.estimated_seconds), (Some(4 * MIB as i64), None));
    for next in &first.moves[..3] {
        scene.layout.apply(next);
    }
    let later = scene.decide(true, 130).status;
    assert_eq!((later.bytes_remaining, later.estimated_seconds), (Some(MIB as i64), Some(10)));
    assert_eq!(later.started_at, Some(at(100)));
}

#[test]
fn a_request_is_executed_once_and_a_dry_run_only_shows_the_moves() {
    let mut scene = Scene::new(3, &json!({}));
    scene.layout.partitions.iter_mut().for_each(|partition| partition.replicas = vec![0]);
    let request = |scene: &mut Scene, value: &str| {
        scene.cluster.annotations_mut().insert(names::REBALANCE_ANNOTATION.into(), value.into());
    };
    request(&mut scene, "dry-run 1");
    let planned = scene.decide(false, 10);
    assert_eq!((planned.moves.len(), planned.status.state.as_str()), (0, state::PLANNED));
    let preview = planned.status.preview.unwrap();
    assert_eq!((preview.partitions, preview.bytes), (4, 4 * MIB as i64));
    assert!(preview.moves[0].starts_with("t-") && preview.moves[0].ends_with("(1.0 MiB)"), "{:?}", preview.moves);
    assert!(!Reasons::of(&scene.cluster, &scene.valid()).any());

    request(&mut scene, "now");
    scene.cluster.spec.rebalance = Some(odradek_crds::cluster::Rebalance { paused: Some(true), ..Default::default() });
    assert_eq!(scene.decide(false, 20).status.state, state::PAUSED);
    scene.cluster.spec.rebalance = None;
    let moving = scene.decide(false, 30);
    assert_eq!(moving.moves.len(), 4);
    moving.moves.iter().for_each(|next| scene.layout.apply(next));
    assert_eq!(scene.decide(false, 40).status.request.as_deref(), Some("now"));

    request(&mut scene, "later");
    assert_eq!(scene.decide(false, 50).status.request.as_deref(), Some("later"));
    request(&mut scene, "now");
    assert!(!Reasons::of(&scene.cluster, &scene.valid()).any(), "a revert is no request");
}

#[test]
fn spreading_waits_for_a_missing_report_but_not_for_brokers_that_cannot_report() {
    let mut scene = Scene::new(5, &json!({}));
    scene.load_problem = Some(ReportProblem::Missing(1));
    let waiting = scene.decide(false, 10);
    assert_eq!((waiting.moves.len(), waiting.status.brokers), (0, vec![0, 1, 2]));
    assert!(waiting.status.message.unwrap().contains("waiting for the brokers' loads"));
    scene.load_problem = Some(ReportProblem::Unsupported(4));
    assert!(scene.decide(false, 15).moves.is_empty(), "the new broker is still starting");
    scene.load_problem = Some(ReportProblem::Unsupported(1));
    assert!(!scene.decide(false, 20).moves.is_empty());
}

#[test]
fn a_late_report_delays_a_dry_run_but_not_a_drain() {
    let mut scene = Scene::new(3, &json!({"replicas": 2}));
    scene.cluster.annotations_mut().insert(names::REBALANCE_ANNOTATION.into(), "dry-run 1".into());
    scene.load_problem = Some(ReportProblem::Late(1));
    let draining = scene.decide(false, 10);
    assert_eq!((draining.cordon, draining.moves.len()), (true, 4));
    assert_eq!((draining.status.preview, draining.status.request), (None, None));
    scene.load_problem = None;
    assert!(scene.decide(true, 20).status.preview.is_some());
}

#[test]
fn scaling_keeps_the_state_of_automatic_balancing() {
    let mut scene = Scene::new(5, &json!({}));
    let automatic = json!({"reason": "Moving", "spent": [{"lastStepMs": 1, "leaderMoves": 4}]});
    let stored = scene.cluster.status.as_mut().unwrap().rebalance.as_mut().unwrap();
    stored.automatic = serde_json::from_value(automatic).unwrap();
    assert_eq!(scene.decide(false, 10).status.automatic.unwrap().spent[0].leader_moves, 4);
}

#[test]
fn a_dry_run_shows_the_loads_before_and_after_if_they_are_known() {
    let mut scene = Scene::new(3, &json!({}));
    for partition in &mut scene.layout.partitions {
        partition.replicas = vec![0];
        partition.load.written = placement::Rates { short: MIB, hour: MIB, day: MIB };
    }
    let percents = |layout: &Layout| {
        let shown = preview(layout, &placement::plan(layout, &Wish { balance: true, ..Wish::default() }));
        [shown.before, shown.after].map(|brokers| brokers[0].load_percent)
    };
    assert_eq!(percents(&scene.layout), [None, None]);
    scene.layout.measurement = Some(placement::Measurement::default());
    assert_eq!(percents(&scene.layout), [Some(300), Some(100)]);
}

#[test]
fn sizes_are_readable() {
    assert_eq!([0, 1023, 1536, 5 * 1024 * MIB].map(size), ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]);
}
