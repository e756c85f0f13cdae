// SPDX-License-Identifier: Apache-2.0
//! Sends the markers of this broker's transaction coordinators to the leaders of partitions, and writes those that other
//! coordinators send (WriteTxnMarkers). The order, the retries and the batches are decided by [`MarkerSender`].
use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator_tasks::{Action, GroupCoordinators};
use odradek_metadata::Image;
use odradek_model::{BrokerId, MonotonicTime, OFFSETS_TOPIC, TransactionVersion};
use odradek_partition::{Acks, AppendError, ENDING_COORDINATOR_EPOCH};
use odradek_peers::PeerLane;
use odradek_records::{BatchBuilder, TransactionMarker};
use odradek_replication_tasks::AppendFailure;
use odradek_transactions::{
    MARKER_TIMEOUT_MS, MarkerOutcome, MarkerOutput, MarkerRequest, MarkerResponse, MarkerSender, PartitionLeader,
    TopicPartitions, TransactionCoordinator,
};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    TransactionVersion as WireVersion, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::Transactions;
use crate::error_table::{append_code, group_code, produce_outcome_code, replica_of};

const TIMEOUT: Duration = Duration::from_millis(MARKER_TIMEOUT_MS as u64);
/// Maximum pause between two looks at the markers that wait for a leader.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// The outcome of a request.
type Responded = (BrokerId, Option<Vec<MarkerResponse>>);

/// Sends markers until `stopping`.
pub(super) async fn run(
    transactions: Arc<Transactions>,
    mut actions: mpsc::UnboundedReceiver<Action<TransactionCoordinator>>,
    stopping: CancellationToken,
) {
    let mut sender = MarkerSender::default();
    // One response at most for each broker.
    let (respond, mut responses) = mpsc::unbounded_channel::<Responded>();
    loop {
        let now = transactions.replicas.clock.monotonic();
        // Coordinators start before their image is published, so the published one may lack their newest partitions.
        let missing =
            if transactions.publishing.is_locked() { PartitionLeader::Unknown } else { PartitionLeader::Deleted };
        let image = transactions.replicas.image();
        for output in sender.poll(|topic, partition| leader(&image, topic, partition).unwrap_or(missing), now) {
            match output {
                MarkerOutput::Written { transaction, partitions } => {
                    transactions.coordinators.markers_written(&transaction, &partitions);
                }
                MarkerOutput::Send(request) => {
                    let (transactions, respond) = (Arc::clone(&transactions), respond.clone());
                    let runtime = tokio::runtime::Handle::current();
                    let failure = Arc::clone(&transactions.failure);
                    failure.spawn(&runtime, "a request with transaction markers", async move {
                        let to = request.broker;
                        let response = send(&transactions, request).await;
                        // Fails only if the broker stops.
                        let _ = respond.send((to, response));
                    });
                }
            }
        }
        transactions.metrics.transactions.waiting_markers.set(sender.unassigned_count() as i64);
        let sleep = sender.next_deadline().map_or(LONGEST_SLEEP, |at| until(at, now));
        tokio::select! {
            biased;
            () = stopping.cancelled() => return,
            Some((from, response)) = responses.recv() => {
                sender.responded(from, response.as_deref(), transactions.replicas.clock.monotonic());
            }
            Some((markers, leader_epoch)) = actions.recv() => sender.add(markers, leader_epoch, now),
            () = tokio::time::sleep(sleep) => {
                sender.retain(|id| transactions.coordinators.coordinates(id));
            }
        }
    }
}

fn until(at: MonotonicTime, now: MonotonicTime) -> Duration {
    Duration::from_millis(at.millis_since(now).max(0) as u64).min(LONGEST_SLEEP)
}

/// `None` if the image has no such partition.
fn leader(image: &Image, topic: &str, partition: i32) -> Option<PartitionLeader> {
    let partition = image.topic(topic)?.partitions.get(usize::try_from(partition).ok()?)?;
    Some(partition.leader.map_or(PartitionLeader::Unknown, PartitionLeader::Broker))
}

/// `None` without a response.
async fn send(transactions: &Arc<Transactions>, request: MarkerRequest) -> Option<Vec<MarkerResponse>> {
    let MarkerRequest { broker: to, markers } = request;
    if to == transactions.replicas.id {
        let written = write_markers(transactions, markers).await;
        let written = written.into_iter().map(|marker| MarkerResponse {
            producer_id: marker.marker.producer.id,
            topic: marker.topic,
            partition: marker.partition,
            outcome: outcome(marker.code),
        });
        return Some(written.collect());
    }
    let request = WriteTxnMarkersRequest { markers: markers.iter().map(to_wire).collect() };
    let response = match transactions.peers.call(to, PeerLane::Markers, &request, TIMEOUT).await {
        Ok(response) => response,
        Err(error) => {
            tracing::info!(broker = to.0, %error, "cannot send transaction markers; retrying");
            return None;
        }
    };
    let mut responses = Vec::new();
    for marker in response.markers {
        for topic in marker.topics {
            let name: Arc<str> = (*topic.name).into();
            responses.extend(topic.partitions.iter().map(|partition| MarkerResponse {
                producer_id: marker.producer_id,
                topic: Arc::clone(&name),
                partition: partition.partition_index,
                outcome: outcome(ErrorCode::from_code(partition.error_code).unwrap_or(ErrorCode::UnknownServerError)),
            }));
        }
    }
    Some(responses)
}

fn to_wire((marker, partitions): &(TransactionMarker, TopicPartitions)) -> WritableTxnMarker {
    let topics = partitions.iter().map(|(name, indexes)| WritableTxnMarkerTopic {
        name: (&**name).into(),
        partition_indexes: indexes.iter().copied().collect(),
    });
    WritableTxnMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.is_commit,
        topics: topics.collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: match marker.version {
            TransactionVersion::V1 => WireVersion::Tv1.into(),
            TransactionVersion::V2 => WireVersion::Tv2.into(),
        },
    }
}

fn outcome(code: ErrorCode) -> MarkerOutcome {
    match code {
        ErrorCode::None => MarkerOutcome::Written,
        ErrorCode::InvalidProducerEpoch => MarkerOutcome::Obsolete,
        ErrorCode::TransactionCoordinatorFenced => MarkerOutcome::Fenced,
        _ => MarkerOutcome::Failed,
    }
}

/// A marker in one partition, and whether it was written and replicated.
pub(crate) struct WrittenMarker {
    pub(crate) marker: TransactionMarker,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) code: ErrorCode,
}

/// Writes markers to partitions that this broker leads. Those that take too long get `REQUEST_TIMED_OUT`, and may still be
/// committed.
pub(crate) async fn write_markers(
    transactions: &Arc<Transactions>,
    markers: Vec<(TransactionMarker, TopicPartitions)>,
) -> Vec<WrittenMarker> {
    let mut written = Vec::new();
    for (marker, topics) in markers {
        for (topic, partitions) in topics {
            let code = ErrorCode::RequestTimedOut;
            let of = |partition| WrittenMarker { marker, topic: Arc::clone(&topic), partition, code };
            written.extend(partitions.into_iter().map(of));
        }
    }
    let partitions = written.iter().map(|write| (Arc::clone(&write.topic), write.partition)).collect();
    let start = |index: usize| {
        let WrittenMarker { marker, topic, partition, .. } = &written[index];
        let writing = WritingMarker::start(transactions, *marker, topic, *partition);
        async move {
            let code = writing.code().await;
            (code, code == ErrorCode::None)
        }
    };
    let codes = transactions.marker_writes.run(partitions, start).await;
    for (write, code) in written.iter_mut().zip(codes) {
        write.code = code.unwrap_or(write.code);
    }
    written
}

/// A marker on its way into a log.
enum WritingMarker {
    Refused(ErrorCode),
    /// The partition is a mirror, and has no records of this cluster's transactions.
    Unneeded,
    Appending(Box<odradek_replication_tasks::PendingAppend>),
    /// The group coordinator writes it, and applies the offsets of the transaction.
    Offsets(Arc<GroupCoordinators>, i32, TransactionMarker),
}

impl WritingMarker {
    fn start(transactions: &Arc<Transactions>, marker: TransactionMarker, topic: &str, partition: i32) -> Self {
        if marker.coordinator_epoch == ENDING_COORDINATOR_EPOCH {
            return Self::Refused(ErrorCode::InvalidRequest);
        }
        if topic == OFFSETS_TOPIC {
            return Self::Offsets(Arc::clone(&transactions.groups), partition, marker);
        }
        let topic = transactions.replicas.topic(topic);
        let replica = match replica_of(topic.as_deref(), partition) {
            Ok(replica) => replica,
            Err(code) => return Self::Refused(code),
        };
        let now_ms = transactions.replicas.clock.now_ms();
        let batch = BatchBuilder::marker(marker, now_ms);
        let bytes = batch.size_bytes();
        match replica.append(batch, Acks::All, now_ms) {
            Ok(append) => {
                replica.count_write(bytes);
                Self::Appending(Box::new(append))
            }
            // While a mirror checks a local log, the coordinator has to retry: that log may become writable again.
            Err(AppendError::Mirrored) if replica.settings().mirror_phase.has_source_producers() => Self::Unneeded,
            Err(error) => Self::Refused(append_code(&error)),
        }
    }

    async fn code(self) -> ErrorCode {
        match self {
            Self::Refused(code) => code,
            Self::Unneeded => ErrorCode::None,
            Self::Appending(mut append) => match append.result().await {
                Ok(_) => ErrorCode::None,
                Err(AppendFailure::Partition(error)) => append_code(&error),
                Err(AppendFailure::NotCommitted(outcome)) => produce_outcome_code(outcome),
                Err(AppendFailure::Refused(_)) => ErrorCode::UnknownServerError,
            },
            Self::Offsets(coordinators, partition, marker) => {
                match coordinators.end_transaction(partition, marker).await {
                    Ok(()) => ErrorCode::None,
                    Err(error) => match ErrorCode::from_code(group_code(Some(error))) {
                        // The coordinator of the group is the leader of the partition.
                        Some(
                            ErrorCode::CoordinatorLoadInProgress
                            | ErrorCode::CoordinatorNotAvailable
                            | ErrorCode::NotCoordinator,
                        ) => ErrorCode::NotLeaderOrFollower,
                        code => code.unwrap_or(ErrorCode::UnknownServerError),
                    },
                }
            }
        }
    }
}
