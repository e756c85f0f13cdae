// SPDX-License-Identifier: Apache-2.0
//! Delivers the markers that end transactions. It sends them from this broker's coordinators to the partition leaders,
//! and writes them to the partitions that this broker leads.
//!
//! As in the server, [`MarkerSender`] and [`SharedResponses`] make the decisions.

use std::sync::Arc;

use odradek_groups::{GroupCoordinator, GroupError, GroupRequest};
use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, OFFSETS_TOPIC, TopicIdPartition};
use odradek_partition::{Acks, AppendError, LeadershipError, ProduceOutcome};
use odradek_records::{BatchBuilder, TransactionMarker};
use odradek_transactions::{
    MARKER_TIMEOUT_MS, MarkerOutcome, MarkerOutput, MarkerResponse, MarkerSender, Part, PartitionLeader, SendMarkers,
    SharedResponses, TopicPartitions, TransactionCoordinator,
};

use super::control::Purpose;
use super::coordinators::{Waiting, journal_of};
use super::serving::DelayedOperation;
use super::{Input, Output, Process};
use crate::cluster::message::{CallId, Caller, Request, Response};
use crate::cluster::profile::Planted;
use crate::network::Endpoint;

#[derive(Debug)]
pub(super) struct Markers {
    sender: MarkerSender,
    responses: SharedResponses<Caller, MarkerResponse>,
}

/// A marker on its way into one partition.
#[derive(Clone, Debug)]
pub(super) struct MarkerWrite {
    part: Part,
    /// Its outcome is not known yet.
    response: MarkerResponse,
}

impl Markers {
    pub(super) fn new(planted: Option<Planted>) -> Self {
        let mut responses = SharedResponses::for_markers();
        if let Some(Planted::Transactions(bug)) = planted {
            responses.plant(bug);
        }
        Self { sender: MarkerSender::default(), responses }
    }

    pub(super) fn wake_at(&self) -> Option<u64> {
        self.sender.next_deadline().map(|deadline| deadline.0 as u64)
    }
}

impl Process {
    // === coordinators ===

    pub(super) fn add_markers(&mut self, markers: SendMarkers, coordinator_epoch: LeaderEpoch) {
        let now = self.monotonic();
        self.markers.sender.add(markers, coordinator_epoch, now);
    }

    /// Drops the markers of coordinators that are gone.
    pub(super) fn drop_other_markers(&mut self) {
        let (image, transactions) = (&self.applied, &self.transactions);
        self.markers.sender.retain(|id| {
            journal_of::<TransactionCoordinator>(image, id).is_some_and(|key| transactions.get(key).is_some())
        });
    }

    /// Sends the markers that are due; returns false if there is nothing to do.
    pub(super) fn send_markers(&mut self) -> bool {
        let (image, now) = (Arc::clone(&self.applied), self.monotonic());
        let outputs = self.markers.sender.poll(|topic, partition| leader(&image, topic, partition), now);
        let has_acted = !outputs.is_empty();
        for output in outputs {
            match output {
                MarkerOutput::Send(request) => {
                    let (to, purpose) = (request.broker, Purpose::Markers(request.broker));
                    self.call(to, Request::WriteMarkers(request.markers), purpose, MARKER_TIMEOUT_MS as u64);
                }
                MarkerOutput::Written { transaction, partitions } => {
                    let wall_ms = self.wall_ms();
                    let journal = journal_of::<TransactionCoordinator>(&self.applied, &transaction.transactional_id);
                    let Some(key) = journal else { continue };
                    if let Some(coordinator) = self.transactions.get_mut(key) {
                        coordinator.change(now, wall_ms, |machine| {
                            machine.markers_written(&transaction, &partitions, now, wall_ms)
                        });
                        self.run_coordinator::<TransactionCoordinator>(key);
                    }
                }
            }
        }
        has_acted
    }

    /// Handles the response to the markers for a broker; `None` if there was none.
    pub(super) fn handle_markers_response(&mut self, from: BrokerId, responses: Option<&[MarkerResponse]>) {
        let now = self.monotonic();
        self.markers.sender.responded(from, responses, now);
    }

    // === partitions ===

    /// Writes markers to partitions of this broker.
    pub(super) fn write_markers(
        &mut self,
        from: Endpoint,
        call: CallId,
        markers: Vec<(TransactionMarker, TopicPartitions)>,
    ) {
        let mut writes = Vec::new();
        for (marker, topics) in markers {
            for (topic, partitions) in topics {
                writes.extend(partitions.into_iter().map(|partition| {
                    let (producer_id, topic) = (marker.producer.id, Arc::clone(&topic));
                    (marker, MarkerResponse { producer_id, topic, partition, outcome: MarkerOutcome::Failed })
                }));
            }
        }
        let partitions = writes.iter().map(|(_, write)| (Arc::clone(&write.topic), write.partition)).collect();
        let now = self.monotonic();
        let begun = self.markers.responses.begin((from, call), partitions, now);
        self.out.push(Output::After(begun.wait_ms as u64, Input::MarkersExpired(begun.number)));
        for part in begun.parts {
            let (marker, response) = writes[part.index].clone();
            self.write_marker(marker, MarkerWrite { part, response });
        }
    }

    pub(super) fn expire_markers(&mut self, request: u64) {
        let now = self.monotonic();
        let response = self.markers.responses.expire(request, now);
        self.respond_to_markers(response);
    }

    fn respond_to_markers(&mut self, response: Option<(Caller, Vec<Option<MarkerResponse>>)>) {
        if let Some(((from, call), outcomes)) = response {
            self.respond(from, call, Response::MarkersWritten(outcomes.into_iter().flatten().collect()));
        }
    }

    fn write_marker(&mut self, marker: TransactionMarker, write: MarkerWrite) {
        let topic = self.applied.topic(&write.response.topic).map(|topic| topic.id);
        let key = topic.map(|topic| TopicIdPartition { topic, partition: write.response.partition });
        if *write.response.topic == *OFFSETS_TOPIC {
            let request = GroupRequest::EndTransaction(marker);
            if let Err(Waiting::Marker(write)) =
                self.request_coordinator::<GroupCoordinator>(key, request, Waiting::Marker(write))
            {
                self.complete_marker(write, Err(GroupError::NotCoordinator));
            }
            return;
        }
        let (wall_ms, operation) = (self.wall_ms(), self.number());
        let token = self.new_token(operation);
        self.operations.insert(operation, DelayedOperation::Marker(write));
        let replica = key.and_then(|key| self.replicas.get_mut(&key));
        let enqueued = replica.ok_or(AppendError::from(LeadershipError::NotLeader)).and_then(|replica| {
            let batch = BatchBuilder::marker(marker, wall_ms);
            replica.partition.enqueue(token, batch, Acks::All, None, wall_ms)
        });
        match (enqueued, key) {
            (Ok(()), Some(key)) => self.write_queued(key),
            (Ok(()), None) => unreachable!("it was queued"),
            (Err(error), _) => {
                self.tokens.remove(&token);
                self.complete_append(operation, Err(error));
            }
        }
    }

    pub(super) fn handle_marker_outcome(&mut self, write: MarkerWrite, outcome: &Result<ProduceOutcome, AppendError>) {
        let outcome = match outcome {
            Ok(ProduceOutcome::Committed) => Ok(()),
            Err(AppendError::Log(odradek_log::AppendError::InvalidProducerEpoch { .. })) => {
                Err(GroupError::ProducerFenced)
            }
            Err(AppendError::Log(odradek_log::AppendError::CoordinatorFenced { .. })) => {
                Err(GroupError::TransactionCoordinatorFenced)
            }
            _ => Err(GroupError::NotCoordinator),
        };
        self.complete_marker(write, outcome);
    }

    /// The outcome of one marker. Errors are those of a group coordinator, also for other partitions.
    pub(super) fn complete_marker(&mut self, write: MarkerWrite, outcome: Result<(), GroupError>) {
        let outcome = match outcome {
            Ok(()) => MarkerOutcome::Written,
            Err(GroupError::ProducerFenced | GroupError::TransactionCoordinatorFenced) => MarkerOutcome::Fenced,
            Err(_) => MarkerOutcome::Failed,
        };
        let (response, now) = (MarkerResponse { outcome, ..write.response }, self.monotonic());
        let response = self.markers.responses.complete(&write.part, response, outcome == MarkerOutcome::Written, now);
        self.respond_to_markers(response);
    }
}

fn leader(image: &Image, topic: &str, partition: i32) -> PartitionLeader {
    let partitions = image.topic(topic).map(|topic| &topic.partitions);
    match partitions.and_then(|partitions| partitions.get(partition as usize)) {
        None => PartitionLeader::Deleted,
        Some(partition) => partition.leader.map_or(PartitionLeader::Unknown, PartitionLeader::Broker),
    }
}
