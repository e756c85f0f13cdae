// SPDX-License-Identifier: Apache-2.0
//! The metadata node, the broker's lifecycle, and requests to the controller: handled here if this broker is the
//! active controller, forwarded otherwise.

use std::sync::Arc;

use odradek_assembly::lifecycle::{HeartbeatError, LifecycleEffect, LifecycleInput, OwnRegistration};
use odradek_assembly::metadata_node::{InputContext, NodeEffect, NodeInput};
use odradek_metadata::{
    AlterPartition, AlterPartitionReply, ControllerCommand, ControllerReply, CorrelationId, Heartbeat, Image,
    leaderless_logs,
};
use odradek_model::{BrokerId, TRANSACTIONS_TOPIC, TopicIdPartition, TopicPartition};
use odradek_partition::IsrChangeOutcome;
use odradek_peers::controller::{CommittedReply, ControllerError, HeartbeatResult};
use odradek_quorum::quorum::QuorumInput;
use odradek_replication::{AlterPartitionBatch, AlterPartitionItem, ConfirmationRequest, jobs};
use odradek_replication_tasks::folder::MovedReplica;
use odradek_transactions::VerificationLane;

use super::fetching::LeaderCall;
use super::{Exit, Input, Output, Process, ProcessObservation};
use crate::cluster::message::{CallId, Request, Response};
use crate::network::Endpoint;

/// The timeout of requests to the controller.
const CONTROLLER_TIMEOUT_MS: u64 = 2_000;
/// A clean shutdown waits this long for the release of the Lease.
const HANDOVER_MS: u64 = 5_000;

/// The request of this broker that a call belongs to.
#[derive(Debug)]
pub(super) enum Purpose {
    Own(OwnRequest),
    /// A client's command that was forwarded.
    Admin(Endpoint, CallId),
    Leader(LeaderCall),
    Confirmation(ConfirmationRequest),
    Verifications(VerificationLane),
    /// A read from another replica.
    Repair {
        key: TopicIdPartition,
        verify_only: bool,
    },
    /// The question whether the leader has the records of a replica that has moved away.
    Moved(MovedReplica),
    /// The markers for a broker.
    Markers(BrokerId),
}

/// A request of this broker to the controller.
#[derive(Debug)]
pub(super) enum OwnRequest {
    Register,
    /// A repeated registration with damaged logs. The metadata shows its outcome.
    ReportDamage,
    Heartbeat,
    AlterPartition(AlterPartitionBatch),
}

/// The sender of a request to this broker's controller.
#[derive(Debug)]
pub(super) enum Requester {
    Own(OwnRequest),
    Broker(Endpoint, CallId),
    Client(Endpoint, CallId),
}

#[expect(clippy::large_enum_variant, reason = "a request is sent at once, and never stored")]
enum ControllerRequest {
    Command(ControllerCommand),
    Heartbeat(Heartbeat),
}

/// `None` without a response of a controller.
enum ControllerResponse {
    Command(Option<CommittedReply>),
    Heartbeat(Option<HeartbeatResult>),
}

impl Process {
    /// Inputs that result from the node's own effects are queued until those are applied, as in the runtime's thread.
    pub(super) fn handle_node_input(&mut self, input: NodeInput) {
        self.node_inputs.push_back(input);
        if std::mem::replace(&mut self.node_is_busy, true) {
            return;
        }
        while let Some(input) = self.node_inputs.pop_front() {
            let context = InputContext { now_ms: self.now, wall_ms: self.wall_ms(), seed: self.random.number() };
            let effects = self.node.handle(context, input);
            self.apply_node_effects(effects);
        }
        self.node_is_busy = false;
    }

    fn apply_node_effects(&mut self, effects: Vec<NodeEffect>) {
        for effect in effects {
            match effect {
                NodeEffect::ReadLease(call) => self.out.push(Output::ReadLease(call)),
                NodeEffect::WriteLease { call, base, change } => {
                    self.out.push(Output::WriteLease { call, base, change });
                }
                NodeEffect::Send(to, message) => {
                    self.out.push(Output::SendToMember(to, message));
                }
                NodeEffect::ProbeMember(broker) => self.out.push(Output::ProbeMember(broker)),
                NodeEffect::ProbeBroker(probe) => self.out.push(Output::ProbeBroker(probe)),
                NodeEffect::Publish(image) => self.handle_new_image(image),
                NodeEffect::WriteSnapshot(job) => self.handle_node_input(NodeInput::SnapshotWritten(job.run())),
                NodeEffect::Reply(correlation_id, outcome) => self.handle_command_reply(correlation_id, outcome),
                NodeEffect::HeartbeatReply(correlation_id, outcome) => {
                    self.handle_heartbeat_reply(correlation_id, outcome);
                }
                NodeEffect::Recovered(_) | NodeEffect::VoterExclusionDone => {}
                NodeEffect::Resigned => self.end(),
                NodeEffect::Stop(reason) => self.fail(reason),
            }
        }
    }

    fn handle_new_image(&mut self, image: Arc<Image>) {
        self.out.push(Output::Observed(ProcessObservation::Image(Arc::clone(&image))));
        let own = self.own_registration(&image);
        self.newest = image;
        self.handle_lifecycle_input(LifecycleInput::ImagePublished(own));
        self.schedule_image();
    }

    /// As in the server, images are applied on another thread, which skips all but the newest.
    pub(super) fn schedule_image(&mut self) {
        if self.has_recovered && !self.is_applying_image && self.newest.end_offset() > self.applied.end_offset() {
            self.is_applying_image = true;
            let after = if self.loses_transactions() && self.random.per_mille(self.coordinator_lag) {
                self.random.between(1_000, 3_000)
            } else if self.random.per_mille(self.image_lag) {
                self.random.between(20, 1_500)
            } else {
                self.random.between(0, 4)
            };
            self.out.push(Output::After(after, Input::ApplyImage));
        }
    }

    /// Whether the newest image moves a transaction coordinator away from this broker.
    fn loses_transactions(&self) -> bool {
        let topics = self.applied.topic(TRANSACTIONS_TOPIC).zip(self.newest.topic(TRANSACTIONS_TOPIC));
        topics.is_some_and(|(before, after)| {
            let mut journals = before.partitions.iter().zip(&after.partitions);
            journals.any(|(before, after)| before.leader == Some(self.id) && after.leader != before.leader)
        })
    }

    pub(super) fn apply_newest_image(&mut self) {
        self.is_applying_image = false;
        let newest = Arc::clone(&self.newest);
        self.apply_image(&newest, true);
        let own = self.own_registration(&newest);
        self.handle_lifecycle_input(LifecycleInput::ImageApplied(own));
        self.schedule_image();
    }

    /// The incarnation of this process, and the end of its metadata log.
    pub(in crate::cluster) fn metadata_position(&self) -> (uuid::Uuid, odradek_model::LogPosition) {
        (self.registration.incarnation, self.node.member().position)
    }

    pub(super) fn recover(&mut self) {
        let newest = Arc::clone(&self.newest);
        self.begin_recovery(&newest);
        if self.has_ended {
            return;
        }
        self.apply_image(&newest, false);
        if let Err(error) = self.folder.store_boot_id() {
            self.fail(error.to_string());
        }
        if self.has_ended {
            return;
        }
        self.has_recovered = true;
        let found = std::mem::take(&mut self.damaged);
        let has_range = |key: &TopicIdPartition| self.replicas[key].partition.reader().is_damaged();
        let ranges: Vec<_> =
            self.replicas.keys().copied().filter(|key| has_range(key) && !found.contains(key)).collect();
        let (opened, damaged) = (self.replicas.keys().copied().collect(), [&found[..], &ranges].concat());
        self.out.push(Output::Observed(ProcessObservation::Recovered { opened, damaged }));
        if !ranges.is_empty() {
            // These logs end where they should, so the registration does not name them. The repair takes over.
            self.out.push(Output::Observed(ProcessObservation::DamageReported(ranges)));
        }
        if self.repairs.damage_at_start.complete_recovery(found) {
            self.handle_lifecycle_input(LifecycleInput::RecoveredWithDamage);
        } else {
            self.handle_lifecycle_input(LifecycleInput::Recovered);
        }
        let own = self.own_registration(&newest);
        self.handle_lifecycle_input(LifecycleInput::ImageApplied(own));
        self.schedule_image();
    }

    /// Removes the damage markers of these logs, so that later starts do not report them again.
    fn clear_damage(&mut self, reported: &[TopicIdPartition]) {
        for key in reported {
            let Some(replica) = self.replicas.get(key) else { continue };
            let at = TopicPartition { topic: replica.topic.clone(), partition: key.partition };
            if let Err(error) = self.folder.clear_damage_marker(&at) {
                self.fail(error.to_string());
            }
        }
    }

    fn own_registration(&self, image: &Image) -> OwnRegistration {
        OwnRegistration::of(image, &self.registration)
    }

    // === lifecycle ===

    pub(super) fn handle_lifecycle_input(&mut self, input: LifecycleInput) {
        for effect in self.lifecycle.handle(self.now, input) {
            match effect {
                LifecycleEffect::Register => {
                    self.registration.metadata_seen = Some(self.newest.end_offset());
                    self.registration.damaged_logs = self.repairs.damage_at_start.start_registration();
                    let command = ControllerCommand::RegisterBroker(self.registration.clone());
                    self.request_controller(ControllerRequest::Command(command), OwnRequest::Register);
                }
                LifecycleEffect::Recover => {
                    let after = self.random.between(1, 150);
                    self.out.push(Output::After(after, Input::Recover));
                }
                LifecycleEffect::Heartbeat(mut heartbeat) => {
                    let log_of = |key| {
                        self.replicas.get(&key).map(|replica| odradek_replication::replica_log(&replica.partition))
                    };
                    heartbeat.leaderless_logs = leaderless_logs(&self.applied, self.id, log_of);
                    self.request_controller(ControllerRequest::Heartbeat(heartbeat), OwnRequest::Heartbeat);
                    if let Some(report) = self.damage_report() {
                        self.request_controller(ControllerRequest::Command(report), OwnRequest::ReportDamage);
                    }
                }
                LifecycleEffect::Serve => self.is_serving = true,
                LifecycleEffect::MayStop => {
                    self.is_stopping = true;
                    self.is_serving = false;
                    self.out.push(Output::After(HANDOVER_MS, Input::HandoverTimedOut));
                    self.handle_node_input(NodeInput::Quorum(QuorumInput::Resign));
                }
                LifecycleEffect::Fail(error) => self.fail(format!("registration failed: {error}")),
            }
        }
    }

    /// Ends a clean shutdown: closes the logs and writes the marker.
    pub(super) fn end(&mut self) {
        if !self.is_stopping || self.has_ended {
            return;
        }
        (self.cleaner.running, self.repairs.running) = (None, None);
        // A broker that is stopped before its recovery has no open logs, and must not hide an earlier failure.
        let closed = if self.has_recovered { jobs::close_logs(self) } else { Ok(true) };
        if self.has_ended || !matches!(closed, Ok(true)) {
            return self.fail(format!("the stop was not clean: {closed:?}"));
        }
        self.has_ended = true;
        self.out.push(Output::Exit(Exit::Clean));
    }

    // === the controller ===

    pub(super) fn send_isr_changes(&mut self, command: AlterPartition, batch: AlterPartitionBatch) {
        let command = ControllerCommand::AlterPartition(command);
        self.request_controller(ControllerRequest::Command(command), OwnRequest::AlterPartition(batch));
    }

    fn request_controller(&mut self, request: ControllerRequest, own: OwnRequest) {
        if self.node.is_active_controller() {
            let correlation_id = self.number();
            self.requesters.insert(correlation_id, Requester::Own(own));
            match request {
                ControllerRequest::Command(command) => {
                    self.handle_node_input(NodeInput::Command(correlation_id, command));
                }
                ControllerRequest::Heartbeat(heartbeat) => {
                    // The reply waits for a commit, and the next heartbeat must not.
                    self.out.push(Output::After(CONTROLLER_TIMEOUT_MS, Input::CallFailed(correlation_id)));
                    self.handle_node_input(NodeInput::Heartbeat(correlation_id, heartbeat));
                }
            }
            return;
        }
        let controller = self.node.member().controller.holder.map(|holder| holder.broker_id);
        if let Some(controller) = controller.filter(|controller| *controller != self.id) {
            let request = match request {
                ControllerRequest::Command(command) => Request::Command(command),
                ControllerRequest::Heartbeat(heartbeat) => Request::Heartbeat(heartbeat),
            };
            self.call(controller, request, Purpose::Own(own), CONTROLLER_TIMEOUT_MS);
        } else {
            let response = match request {
                ControllerRequest::Command(_) => ControllerResponse::Command(None),
                ControllerRequest::Heartbeat(_) => ControllerResponse::Heartbeat(None),
            };
            self.handle_controller_response(own, response);
        }
    }

    pub(super) fn execute_command(&mut self, requester: Requester, command: ControllerCommand) {
        let correlation_id = self.number();
        self.requesters.insert(correlation_id, requester);
        self.handle_node_input(NodeInput::Command(correlation_id, command));
    }

    pub(super) fn handle_heartbeat(&mut self, from: Endpoint, call: CallId, heartbeat: Heartbeat) {
        let correlation_id = self.number();
        self.requesters.insert(correlation_id, Requester::Broker(from, call));
        self.handle_node_input(NodeInput::Heartbeat(correlation_id, heartbeat));
    }

    /// Every broker accepts administrative commands, and forwards them to the controller.
    pub(super) fn handle_admin_command(&mut self, from: Endpoint, call: CallId, command: ControllerCommand) {
        if self.node.is_active_controller() {
            self.execute_command(Requester::Client(from, call), command);
            return;
        }
        let controller = self.node.member().controller.holder.map(|holder| holder.broker_id);
        match controller.filter(|controller| *controller != self.id && self.is_serving) {
            Some(controller) => {
                let purpose = Purpose::Admin(from, call);
                self.call(controller, Request::Command(command), purpose, CONTROLLER_TIMEOUT_MS);
            }
            None => self.respond(from, call, Response::Admin(None)),
        }
    }

    fn handle_command_reply(
        &mut self,
        correlation_id: CorrelationId,
        outcome: Result<CommittedReply, ControllerError>,
    ) {
        match self.requesters.remove(&correlation_id) {
            Some(Requester::Own(own)) => {
                self.handle_controller_response(own, ControllerResponse::Command(outcome.ok()));
            }
            Some(Requester::Broker(from, call)) => self.respond(from, call, Response::Command(outcome)),
            Some(Requester::Client(from, call)) => {
                self.respond(from, call, Response::Admin(outcome.ok().map(|committed| committed.reply)));
            }
            None => {}
        }
    }

    fn handle_heartbeat_reply(
        &mut self,
        correlation_id: CorrelationId,
        outcome: Result<HeartbeatResult, ControllerError>,
    ) {
        match self.requesters.remove(&correlation_id) {
            Some(Requester::Own(own)) => {
                self.handle_controller_response(own, ControllerResponse::Heartbeat(outcome.ok()));
            }
            Some(Requester::Broker(from, call)) => self.respond(from, call, Response::Heartbeat(outcome)),
            Some(Requester::Client(..)) | None => {}
        }
    }

    pub(super) fn handle_response(&mut self, call: CallId, response: Response) {
        let purpose = self.calls.remove(&call);
        // A response of a controller below the highest known epoch is discarded (coordination.md, "Committed reads").
        let highest = self.node.member().controller.epoch;
        match (purpose, response) {
            (Some(Purpose::Own(own)), Response::Command(outcome)) => {
                let committed = outcome.ok().filter(|committed| committed.epoch >= highest);
                self.handle_controller_response(own, ControllerResponse::Command(committed));
            }
            (Some(Purpose::Own(own)), Response::Heartbeat(outcome)) => {
                let result = outcome.ok().filter(|(epoch, _)| *epoch >= highest);
                self.handle_controller_response(own, ControllerResponse::Heartbeat(result));
            }
            (Some(Purpose::Admin(from, call)), Response::Command(outcome)) => {
                let committed = outcome.ok().filter(|committed| committed.epoch >= highest);
                self.respond(from, call, Response::Admin(committed.map(|committed| committed.reply)));
            }
            (Some(Purpose::Confirmation(request)), Response::ConfirmLeadership(epochs)) => {
                self.handle_confirmation(&request, Some(&epochs));
            }
            (Some(Purpose::Repair { key, verify_only }), Response::ReadReplica(response)) => {
                self.handle_replica_read(key, verify_only, Some(&response));
            }
            (Some(Purpose::Moved(moved)), Response::ReadReplica(response)) => {
                let is_covered = moved.is_covered_by(&response);
                self.settle_moved_replica(moved, is_covered);
            }
            (Some(Purpose::Verifications(lane)), Response::Answers(answers)) => {
                self.handle_answers(lane, Some(&answers));
            }
            (Some(Purpose::Markers(broker)), Response::MarkersWritten(responses)) => {
                self.handle_markers_response(broker, Some(&responses));
            }
            (Some(Purpose::Leader(sent)), response) => self.handle_leader_response(call, Some(sent), response),
            // Replicas get late responses too: they must be able to tell that these are late.
            (None, response) => self.handle_leader_response(call, None, response),
            (Some(purpose), response) => unreachable!("{response:?} does not belong to {purpose:?}"),
        }
    }

    pub(super) fn handle_call_failure(&mut self, call: CallId) {
        match self.calls.remove(&call) {
            Some(Purpose::Own(own @ OwnRequest::Heartbeat)) => {
                self.handle_controller_response(own, ControllerResponse::Heartbeat(None));
            }
            Some(Purpose::Own(own)) => self.handle_controller_response(own, ControllerResponse::Command(None)),
            Some(Purpose::Admin(from, call)) => self.respond(from, call, Response::Admin(None)),
            Some(Purpose::Leader(sent)) => self.handle_leader_failure(call, &sent),
            Some(Purpose::Confirmation(request)) => self.handle_confirmation(&request, None),
            Some(Purpose::Repair { key, verify_only }) => self.handle_replica_read(key, verify_only, None),
            Some(Purpose::Moved(moved)) => self.settle_moved_replica(moved, false),
            Some(Purpose::Verifications(lane)) => self.handle_answers(lane, None),
            Some(Purpose::Markers(broker)) => self.handle_markers_response(broker, None),
            None => {
                if let Some(Requester::Own(own)) = self.requesters.remove(&call) {
                    self.handle_controller_response(own, ControllerResponse::Heartbeat(None));
                }
            }
        }
    }

    fn handle_controller_response(&mut self, own: OwnRequest, response: ControllerResponse) {
        match (own, response) {
            (OwnRequest::Register, ControllerResponse::Command(committed)) => {
                let outcome = committed.and_then(|committed| match committed.reply {
                    ControllerReply::RegisterBroker(outcome) => Some(outcome),
                    _ => None,
                });
                let is_accepted = matches!(outcome, Some(Ok(_)));
                let reported =
                    if is_accepted { self.repairs.damage_at_start.complete_registration() } else { Vec::new() };
                if !reported.is_empty() {
                    self.clear_damage(&reported);
                    self.out.push(Output::Observed(ProcessObservation::DamageReported(reported)));
                }
                self.handle_lifecycle_input(LifecycleInput::Registered(outcome));
            }
            (OwnRequest::Heartbeat, ControllerResponse::Heartbeat(result)) => {
                let outcome = match result {
                    Some((_, Ok(reply))) => Ok(reply),
                    Some((_, Err(_))) => Err(HeartbeatError::StaleBrokerEpoch),
                    None => Err(HeartbeatError::NoResponse),
                };
                self.handle_lifecycle_input(LifecycleInput::HeartbeatCompleted(outcome));
            }
            (OwnRequest::ReportDamage, _) => {}
            (OwnRequest::AlterPartition(batch), ControllerResponse::Command(committed)) => {
                let reply = committed.and_then(|committed| match committed.reply {
                    ControllerReply::AlterPartition(reply) => Some(reply),
                    _ => None,
                });
                self.handle_isr_reply(batch, reply);
            }
            _ => unreachable!("a response to another request"),
        }
    }

    pub(super) fn handle_isr_reply(&mut self, batch: AlterPartitionBatch, reply: Option<AlterPartitionReply>) {
        self.proposals.clear_in_flight();
        for (AlterPartitionItem { key, change }, outcome) in batch.outcomes(reply) {
            if outcome == IsrChangeOutcome::Refused {
                self.out.push(Output::Observed(ProcessObservation::Refused(key, change.clone())));
            }
            if let Some(replica) = self.replicas.get_mut(&key) {
                let effects = replica.partition.handle_isr_outcome(&change, outcome);
                self.apply_effects(key, effects);
            }
        }
    }
}
