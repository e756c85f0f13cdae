// SPDX-License-Identifier: Apache-2.0
//! Random histories of rollouts in a model of Kubernetes, with an operator that is interrupted between any two writes.

use std::collections::BTreeSet;

use odradek_harness::Random;

use super::*;

/// A specification; odd ones are bad, so that brokers with them do not start.
type Spec = u32;

const BROKERS: i32 = 3;

#[derive(Clone, Debug)]
struct ModelBroker {
    id: i32,
    config_map: Spec,
    stateful_set: Spec,
    /// Whether the StatefulSet controller has seen the latest spec.
    processed: bool,
    /// The revision of the pod, and the configuration that its container has read.
    pod: Option<(Spec, Spec)>,
    state: PodState,
}

impl ModelBroker {
    fn is_bad(&self) -> bool {
        self.pod.is_some_and(|(revision, config)| revision % 2 == 1 || config % 2 == 1)
    }
}

#[derive(Clone, Debug)]
struct Model {
    wanted: Spec,
    brokers: Vec<ModelBroker>,
    conditions: Conditions,
    /// Whether brokers failed or were drained, which the operator does not control.
    had_faults: bool,
    restarts: u32,
}

impl Model {
    fn new() -> Self {
        let broker = |id| ModelBroker {
            id,
            config_map: 0,
            stateful_set: 0,
            processed: true,
            pod: Some((0, 0)),
            state: PodState::Ready,
        };
        Self {
            wanted: 0,
            brokers: (0..BROKERS).map(broker).collect(),
            conditions: Conditions { formed: true, paused: false, controller: Some(1), can_wait: BTreeSet::new() },
            had_faults: false,
            restarts: 0,
        }
    }

    fn states(&self) -> Vec<BrokerState> {
        let state = |broker: &ModelBroker| BrokerState {
            id: broker.id,
            zone: Some(format!("zone-{}", broker.id % 2)),
            workload: match (broker.config_map == self.wanted, broker.stateful_set == self.wanted) {
                (true, true) => WorkloadState::Current,
                (true, false) => WorkloadState::Configured,
                (false, _) => WorkloadState::Outdated,
            },
            pod: broker.state,
            pod_updated: broker.pod.filter(|_| broker.processed).map(|(revision, _)| revision == broker.stateful_set),
            volume_fault: false,
        };
        self.brokers.iter().map(state).collect()
    }

    /// A reconciliation that ends after this number of writes.
    fn reconcile(&mut self, mut writes: u32) {
        let mut may_write = || {
            writes = writes.saturating_sub(1);
            writes > 0
        };
        for id in plan(&self.states(), &self.conditions).write {
            let wanted = self.wanted;
            let must_wait = self.must_wait(id);
            let broker = &mut self.brokers[id as usize];
            let is_unchanged = broker.config_map == wanted && broker.stateful_set == wanted;
            assert!(is_unchanged || !must_wait, "broker {id} was changed outside of a window: {broker:?}");
            if broker.config_map != wanted {
                if !may_write() {
                    return;
                }
                broker.config_map = wanted;
            }
            if broker.stateful_set != wanted {
                if !may_write() {
                    return;
                }
                (broker.stateful_set, broker.processed) = (wanted, false);
            }
        }
        let next = plan(&self.states(), &self.conditions);
        for id in next.replace {
            assert!(self.brokers[id as usize].state <= PodState::Down, "a running broker was replaced: {self:?}");
            if !may_write() {
                return;
            }
            self.delete_pod(id);
        }
        if let Some(id) = next.restart.filter(|_| may_write()) {
            assert!(!self.must_wait(id), "broker {id} was restarted outside of a window: {self:?}");
            let stopped = self.brokers[id as usize].state;
            for other in self.brokers.iter().filter(|other| other.id != id) {
                assert!(other.state >= stopped, "broker {id} was stopped while another one is worse: {self:?}");
            }
            // The controller agrees: the others are in sync, or this one is not.
            self.delete_pod(id);
        }
    }

    fn must_wait(&self, id: i32) -> bool {
        self.conditions.can_wait.contains(&id) && self.brokers[id as usize].state == PodState::Ready
    }

    fn delete_pod(&mut self, id: i32) {
        let broker = &mut self.brokers[id as usize];
        (broker.pod, broker.state) = (None, PodState::Missing);
        self.restarts += 1;
    }

    /// Kubernetes and the broker take one step.
    fn advance(&mut self, id: i32) {
        let broker = &mut self.brokers[id as usize];
        broker.processed = true;
        broker.state = match broker.state {
            PodState::Missing => {
                broker.pod = Some((broker.stateful_set, broker.config_map));
                PodState::Down
            }
            // A crashing container reads the configuration again at each start.
            PodState::Down => {
                broker.pod = broker.pod.map(|(revision, _)| (revision, broker.config_map));
                if broker.is_bad() { PodState::Down } else { PodState::Started }
            }
            PodState::Started | PodState::Ready => PodState::Ready,
        };
    }

    fn check(&self) {
        let down = self.brokers.iter().filter(|broker| broker.state < PodState::Ready).count();
        assert!(self.had_faults || down <= 1, "{down} brokers are down without a fault: {self:?}");
    }

    fn is_complete(&self) -> bool {
        self.states().iter().all(is_done)
    }

    fn finish(&mut self) {
        for _ in 0..100 {
            self.reconcile(u32::MAX);
            (0..BROKERS).for_each(|id| self.advance(id));
            self.check();
        }
    }
}

/// Runs a random history, with or without faults that the operator does not cause.
fn history(seed: u64, has_faults: bool) -> Model {
    let (mut random, mut model) = (Random::new(seed), Model::new());
    for _ in 0..150 {
        let id = random.between(0, BROKERS as u64) as i32;
        match random.between(0, 21) {
            // A correction or another mistake.
            0 => model.wanted = random.between(0, 6) as u32,
            1 => model.conditions.controller = Some(id),
            2 if has_faults => {
                let broker = &mut model.brokers[id as usize];
                if broker.state > PodState::Down {
                    broker.state = PodState::Down;
                    model.had_faults = true;
                }
            }
            3 if has_faults && model.brokers.iter().all(|broker| broker.state == PodState::Ready) => {
                // kubectl drain
                model.delete_pod(id);
                model.had_faults = true;
            }
            // A window opens or closes. While it is closed, one broker may be unable to wait.
            20 if model.conditions.can_wait.is_empty() => {
                let urgent = random.between(0, 2 * BROKERS as u64) as i32;
                model.conditions.can_wait = (0..BROKERS).filter(|other| *other != urgent).collect();
            }
            20 => model.conditions.can_wait.clear(),
            4..10 => model.reconcile(random.between(0, 6) as u32),
            _ => model.advance(id),
        }
        model.check();
    }
    model
}

#[test]
fn an_interrupted_rollout_never_stops_two_brokers_and_ends_with_the_current_spec() {
    for seed in 0..3000 {
        let mut model = history(seed, seed % 2 == 1);
        // Whatever happened, a good spec reaches all brokers without help.
        model.wanted = 8;
        model.finish();
        // Without a window, it reaches the brokers that have failed or cannot wait.
        let is_settled = |state: &BrokerState| is_done(state) || model.must_wait(state.id);
        assert!(model.states().iter().all(is_settled), "seed {seed}: {model:?}");
        model.conditions.can_wait.clear();
        model.finish();
        assert!(model.is_complete(), "seed {seed}: {model:?}");
        let restarts = model.restarts;
        model.finish();
        assert_eq!(model.restarts, restarts, "seed {seed}: restarted without a reason");
    }
}

#[test]
fn a_bad_spec_stops_the_rollout_after_one_broker() {
    let mut model = Model::new();
    model.wanted = 1;
    model.finish();
    let affected: Vec<_> = model.brokers.iter().filter(|broker| broker.config_map == 1).collect();
    assert_eq!(affected.len(), 1, "{model:?}");
    assert_ne!(Some(affected[0].id), model.conditions.controller, "the controller is the last one");
    model.wanted = 2;
    model.finish();
    assert!(model.is_complete(), "{model:?}");
}

#[test]
fn each_broker_is_restarted_once() {
    let mut model = Model::new();
    model.wanted = 2;
    model.finish();
    assert_eq!((model.restarts, model.is_complete()), (3, true));
}

#[test]
fn before_the_cluster_has_formed_a_corrected_spec_reaches_all_brokers_at_once() {
    let mut model = Model::new();
    model.had_faults = true;
    model.conditions = Conditions::default();
    for broker in &mut model.brokers {
        (broker.config_map, broker.stateful_set, broker.pod, broker.state) = (1, 1, Some((1, 1)), PodState::Down);
    }
    model.wanted = 2;
    model.reconcile(u32::MAX);
    (0..BROKERS).for_each(|id| model.advance(id));
    model.reconcile(u32::MAX);
    assert_eq!(model.restarts, 3, "{model:?}");
}

#[test]
fn a_paused_rollout_changes_no_existing_broker() {
    let mut model = Model::new();
    model.conditions.paused = true;
    model.wanted = 2;
    let states = model.states();
    let next = plan(&states, &model.conditions);
    assert_eq!((next.write, next.replace, next.restart), (BTreeSet::new(), BTreeSet::new(), None));
    assert!(next.current.is_some());
}

#[test]
fn a_step_that_the_end_of_a_window_has_interrupted_holds_up_no_broker_that_cannot_wait() {
    let mut model = Model::new();
    model.wanted = 2;
    model.reconcile(u32::MAX);
    model.conditions.can_wait = [0, 1].into();
    model.finish();
    let revisions: Vec<_> = model.brokers.iter().map(|broker| (broker.stateful_set, broker.pod.unwrap().0)).collect();
    assert_eq!(revisions, [(2, 0), (0, 0), (2, 2)]);
    let next = plan(&model.states(), &model.conditions);
    assert_eq!((next.current, next.deferred), (None, [0, 1].into()));
}

#[test]
fn a_broker_whose_volume_has_a_problem_is_not_restarted() {
    let mut model = Model::new();
    model.wanted = 2;
    let mut states = model.states();
    for state in &mut states {
        (state.workload, state.pod_updated) = (WorkloadState::Current, Some(state.id != 0));
    }
    assert_eq!(plan(&states, &model.conditions).restart, Some(0));
    states[0].volume_fault = true;
    assert_eq!(plan(&states, &model.conditions).restart, None);
}

#[test]
fn only_an_answer_of_the_controller_permits_a_restart() {
    let check = |may_stop| {
        let reason = StopBlocker::UNDER_MIN_IN_SYNC.into();
        let blocker = StopBlocker { topic: "orders".into(), partition: 3, reason, ..StopBlocker::default() };
        StopCheck { may_stop, blocking: vec![blocker], blocking_count: 7, ..StopCheck::default() }
    };
    assert_eq!(stop_decision(1, true, &Ok(Some(check(true)))), StopDecision::Restart { unavailable: None });
    let StopDecision::Wait(reason) = stop_decision(1, true, &Ok(Some(check(false)))) else { panic!("it may not stop") };
    assert!(reason.message.contains("orders-3 (underMinInSync), and 6 more"), "{}", reason.message);
    let error = KafkaError::Unreachable { address: "c-1".into(), reason: "refused".into() };
    let StopDecision::Wait(reason) = stop_decision(1, true, &Err(error)) else { panic!("the brokers must be asked") };
    assert_eq!(reason.reason, "ControllerUnavailable");
    assert!(matches!(stop_decision(1, true, &Ok(None)), StopDecision::Wait(_)));
    assert!(matches!(stop_decision(1, false, &Ok(None)), StopDecision::Restart { .. }));
}

#[test]
fn the_budget_allows_one_disruption_unless_a_partition_is_at_its_limit() {
    let mut states = Model::new().states();
    let mut view = ClusterView::default();
    assert_eq!(min_available(&states, Some(&view)), 2);
    view.partitions.at_min_in_sync = 1;
    assert_eq!(min_available(&states, Some(&view)), 3);
    // Otherwise the budget would protect the broker that has to be repaired.
    states[0].pod = PodState::Started;
    assert_eq!(min_available(&states, Some(&view)), 2);
    assert_eq!(min_available(&states[..1], Some(&view)), 0);
}
