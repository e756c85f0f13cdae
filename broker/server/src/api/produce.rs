// SPDX-License-Identifier: Apache-2.0
//! Produce (0): appends batches, and with `acks=all` waits until they are committed (docs/protocol/client-contract.md,
//! "Produce"). The response of a slow append follows later.
mod validation;

use std::sync::Arc;
use std::time::Duration;

use odradek_log::{AppendError as LogAppendError, LogAppendInfo};
use odradek_model::{ProducerId, ProducerIdAndEpoch, TopicId, TopicIdPartition, TopicName};
use odradek_net::direct_wake::wake_directly;
use odradek_net::shared_limit::LimitPermit;
use odradek_net::{CloseReason, ConnectionContext};
use odradek_partition::{Acks, AppendError, ProducerSoftware};
use odradek_records::ProduceError;
use odradek_replication_tasks::{AppendFailure, DeferredWrite, PendingAppend, Replica};
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::messages::{
    BatchIndexAndErrorMessage, FIRST_MODERN_PRODUCE_VERSION, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData, TopicProduceResponse,
};
use odradek_wire::{ErrorCode, Text};
use tokio::time::{Instant, timeout_at};

use self::validation::{
    COMPRESSION_FACTOR, Interruption, ProducedBatch, Validation, has_transactional_records, names_a_partition_twice,
};
use super::current_leader;
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::client_quotas::QuotaClient;
use crate::error_table::{append_code, leadership_code, older_transaction_code, produce_code, produce_outcome_code};
use crate::metrics::GaugeGuard;
use crate::producer_limit::UNCOUNTED_PRODUCERS;
use crate::refused_batches::SentBatch;
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};

/// Each append takes as long as this many bytes more: some microseconds.
const PARTITION_WORK_BYTES: u64 = 4 * 1024;

/// The only client id that may write to internal topics (`ReplicaManager`).
const ADMIN_CLIENT: &str = "__admin_client";

impl Authorize for ProduceRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<ProduceResponse> {
        let may_write = |id: &Text| access.allows(Operation::Write, ResourceType::TransactionalId, id);
        if has_transactional_records(self) && !self.transactional_id.as_ref().is_some_and(may_write) {
            let code = ErrorCode::TransactionalIdAuthorizationFailed;
            for topic in &self.topic_data {
                record_denied(access, topic);
            }
            return Authorization::all_or(false, || refuse_all(std::mem::take(&mut self.topic_data), code));
        }
        // Before version 13 there are no topic ids, so an empty name is checked like any other.
        let has_ids = version >= 13;
        let is_allowed = |topic: &TopicProduceData| {
            if has_ids {
                access.topic_by_id(Operation::Write, &topic.name, topic.topic_id)
            } else {
                access.topic(Operation::Write, &topic.name)
            }
        };
        let refused = refuse(&mut self.topic_data, is_allowed, |topic| {
            record_denied(access, &topic);
            let code = if has_ids {
                access.topic_refusal(&topic.name, topic.topic_id)
            } else {
                ErrorCode::TopicAuthorizationFailed
            };
            let indexes = topic.partition_data.iter().map(|partition| partition.index);
            let partitions = indexes.map(|index| failed(index, code, None));
            TopicProduceResponse {
                name: topic.name.detached(),
                topic_id: topic.topic_id,
                partition_responses: partitions.collect(),
            }
        });
        Authorization::without(refused, |response| &mut response.responses)
    }
}

/// Remembers the batches that ACLs refuse. The permission, or the topic with this id, may arrive before the next batch.
fn record_denied(access: &Access, topic: &TopicProduceData) {
    let Some((broker, connection)) = access.limited_connection() else { return };
    for data in &topic.partition_data {
        broker.limits.refused_batches.record(SentBatch { connection, topic, data }, broker.platform.clock.monotonic());
    }
}

/// Remembers a batch that has not reached its partition. Otherwise tells the partition of such a batch before it.
fn keep_order(broker: &Broker, sent: SentBatch<'_>, validated: Option<&ProducedBatch>) {
    let Some(batch) = validated else {
        return broker.limits.refused_batches.record(sent, broker.platform.clock.monotonic());
    };
    if let Some(refusal) = broker.limits.refused_batches.take(sent, || broker.platform.clock.monotonic()) {
        batch.replica.add_early_refusal(refusal);
    }
}

/// Rejects a batch that would wait for its commit beyond the client's allowance. Returns the permit for the wait, if it needs
/// one.
fn check_wait_limit(
    broker: &Broker,
    connection: &ConnectionContext,
    replica: &Replica,
    version: i16,
) -> Result<Option<LimitPermit>, PartitionProduceResponse> {
    broker.limits.waits.permit_write(replica, connection).map_err(|error| {
        replica.metrics.failed_produce_requests.inc();
        append_failed(replica.index, version, &AppendFailure::Partition(AppendError::Wait(error)))
    })
}

/// Rejects the batch of a new producer if its account has used up its allowance of the producer state.
fn check_producer_limit(
    broker: &Broker,
    connection: &ConnectionContext,
    ProducedBatch { replica, batch, .. }: &ProducedBatch,
) -> Result<(), PartitionProduceResponse> {
    let is_counted = batch.header().has_producer_id() && replica.producer_count() >= UNCOUNTED_PRODUCERS;
    let account = is_counted.then(|| connection.account());
    let Some(account) = account.filter(|account| !account.is_common()) else { return Ok(()) };
    let partition = TopicIdPartition { topic: replica.topic_id, partition: replica.index };
    let (now, has_topic) = (broker.platform.clock.monotonic(), |id| broker.replicas.topic_by_id(id).is_some());
    let producer = ProducerIdAndEpoch { id: batch.header().producer_id, epoch: batch.header().producer_epoch };
    let Err(exceeded) = broker.limits.producers.admit(&account, partition, producer.id, now, has_topic) else {
        return Ok(());
    };
    let code = match replica.knows_producer(producer) {
        Ok(Some(true)) => {
            broker.limits.producers.exempt(partition, producer.id, now);
            return Ok(());
        }
        Ok(Some(false)) => ErrorCode::PolicyViolation,
        // This thread must not wait for the disk. All clients retry after this error.
        Ok(None) => ErrorCode::NotEnoughReplicas,
        Err(error) => return Err(failed(replica.index, leadership_code(&error), None)),
    };
    replica.metrics.failed_produce_requests.inc();
    let message = format!(
        "{account} has too many idempotent producers, each counted once for each partition ({exceeded}); reuse \
         producers, lower producer.id.expiration.ms, or give the broker more memory"
    );
    Err(failed(replica.index, code, Some(message)))
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ProduceRequest,
) -> HandlerOutcome<ProduceResponse> {
    let is_legacy = context.version < FIRST_MODERN_PRODUCE_VERSION;
    let request_error = if is_legacy && !broker.clients.admit_legacy_produce(context.connection, context.version) {
        Some(ErrorCode::UnsupportedVersion)
    } else if !matches!(request.acks, -1..=1) {
        Some(ErrorCode::InvalidRequiredAcks)
    } else if request.transactional_id.is_none() && has_transactional_records(&request) {
        Some(ErrorCode::TransactionalIdAuthorizationFailed)
    } else if names_a_partition_twice(&request) {
        Some(ErrorCode::InvalidRequest)
    } else {
        None
    };
    let partitions = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum();
    let validation = Validation {
        broker: Arc::clone(broker),
        topics: request.topic_data,
        version: context.version,
        now_ms: broker.platform.clock.now_ms(),
        may_write_internal: context.client_id() == ADMIN_CLIENT,
        transactional_id: request.transactional_id.as_deref().map(Arc::from),
        request_error,
        batches: Vec::with_capacity(partitions),
        scanned_bytes: 0,
        schemas_read: None,
    };
    let client = Producer {
        quota: broker.client_quotas.producer(context.connection, context.client_id()),
        request_bytes: context.request_bytes as u64,
        acks: match request.acks {
            0 => Acks::None,
            1 => Acks::Leader,
            _ => Acks::All,
        },
        time: Duration::from_millis(request.timeout_ms.max(0) as u64).min(LONGEST_WAIT),
    };
    validate_and_append(validation, client, context.connection, Validation::validate_first_part)
}

/// Continues the validation with `validate`. Later requests of the connection start only after the batches of this one have
/// their places in the logs.
fn validate_and_append(
    mut validation: Validation,
    client: Producer,
    connection: &ConnectionContext,
    validate: fn(&mut Validation) -> Result<(), Interruption>,
) -> HandlerOutcome<ProduceResponse> {
    let Err(interruption) = validate(&mut validation) else { return append(validation, client, connection) };
    let connection = connection.clone();
    match interruption {
        Interruption::Exhausted => HandlerOutcome::Expensive(Box::new(move || {
            validate_and_append(validation, client, &connection, Validation::validate_rest)
        })),
        Interruption::UnknownSchema => HandlerOutcome::Starting(Box::pin(async move {
            validation.schemas_read = Some(validation.broker.schemas.catch_up().await);
            validation.now_ms = validation.broker.platform.clock.now_ms();
            validate_and_append(validation, client, &connection, Validation::validate_first_part)
        })),
    }
}

/// The sender of a request, and what it expects.
struct Producer {
    quota: Option<QuotaClient>,
    request_bytes: u64,
    acks: Acks,
    /// How long it waits for the records to be committed.
    time: Duration,
}

/// A hash of the partitions of a request, in any order. `None` if a batch is invalid or has to be written at once.
fn hash_partitions(batches: &[Result<ProducedBatch, PartitionProduceResponse>]) -> Option<u64> {
    batches.iter().try_fold(0_u64, |hash, batch| {
        let replica = &batch.as_ref().ok()?.replica;
        let partition = replica.topic_id.0.as_u128() as u64 ^ replica.index as u64;
        replica.may_defer_writes().then_some(hash.wrapping_add(partition))
    })
}

/// Appends the valid batches.
fn append(validation: Validation, client: Producer, connection: &ConnectionContext) -> HandlerOutcome<ProduceResponse> {
    let Validation { broker, topics, version, now_ms, transactional_id, batches, scanned_bytes, .. } = validation;
    let transactional_id = transactional_id.as_ref();
    let Producer { quota, request_bytes, acks, time } = client;
    connection.work.add(scanned_bytes.saturating_sub(request_bytes) + batches.len() as u64 * PARTITION_WORK_BYTES);
    let is_legacy = version < FIRST_MODERN_PRODUCE_VERSION;
    if is_legacy {
        // Each batch was compressed again, with an encoder of its own.
        connection.work.add((scanned_bytes + batches.len() as u64 * PARTITION_WORK_BYTES) * (COMPRESSION_FACTOR - 1));
    }
    if let Some(quota) = quota {
        broker.client_quotas.record_produced(&quota, request_bytes.max(scanned_bytes));
    }
    // With `acks=0`, a failed write has to close the connection before the next request starts.
    let may_defer = acks != Acks::None && transactional_id.is_none();
    let defers = may_defer && connection.writes.try_defer(|| hash_partitions(&batches));
    let (mut has_failed, is_audited) = (false, broker.clients.audit.logs_uses(connection));
    let mut waiting = Vec::new();
    let mut responses = Vec::with_capacity(topics.len());
    let mut batches = batches.into_iter();
    for (topic_at, topic) in topics.into_iter().enumerate() {
        let mut partition_responses = Vec::with_capacity(topic.partition_data.len());
        let mut written: Option<(TopicName, usize)> = None;
        for (partition_at, (data, batch)) in topic.partition_data.iter().zip(batches.by_ref()).enumerate() {
            if is_legacy && let Err(PartitionProduceResponse { error_code, error_message: Some(error), .. }) = &batch {
                broker.clients.log_legacy_rejection(connection, &topic.name, *error_code, error);
            }
            let mut permit = None;
            let batch = batch.and_then(|batch| {
                if acks == Acks::All {
                    permit = check_wait_limit(&broker, connection, &batch.replica, version)?;
                }
                check_producer_limit(&broker, connection, &batch).map(|()| batch)
            });
            keep_order(&broker, SentBatch { connection, topic: &topic, data }, batch.as_ref().ok());
            let outcome = batch
                .and_then(|batch| Appending::start(batch, connection, transactional_id, version, acks, now_ms, defers));
            let response = outcome.map_or_else(Some, |mut appending| {
                if is_audited {
                    written.get_or_insert_with(|| (appending.replica.topic.clone(), 0)).1 += appending.bytes;
                }
                let response = appending.first_result().map(|result| appending.respond(result));
                if response.is_none() {
                    waiting.push(Waiting { topic_at, partition_at, appending, _permit: permit });
                }
                response
            });
            let response = response.unwrap_or_default();
            has_failed |= response.error_code != 0;
            partition_responses.push(response);
        }
        if let Some((name, bytes)) = written {
            broker.clients.audit.record_write(connection, &name, bytes);
        }
        responses.push(TopicProduceResponse { name: topic.name, topic_id: topic.topic_id, partition_responses });
    }
    if acks == Acks::None {
        return without_response(has_failed, waiting);
    }
    let mut response = ProduceResponse { responses, ..ProduceResponse::default() };
    if waiting.is_empty() {
        adapt_to_version(&broker, &connection.listener, version, &mut response);
        response.throttle_time_ms = connection.throttle.time_ms();
        return HandlerOutcome::ready(response);
    }
    // While it waits, the request keeps nothing of the received frame in memory.
    for topic in &mut response.responses {
        topic.name = topic.name.detached();
    }
    let (listener, throttle) = (Arc::clone(&connection.listener), Arc::clone(&connection.throttle));
    HandlerOutcome::pending(async move {
        for entry in &mut waiting {
            entry.appending.run_deferred_write();
        }
        let _counted = GaugeGuard::new(broker.metrics.waiting_produces.clone());
        let waiting_since = Instant::now();
        for Waiting { topic_at, partition_at, mut appending, .. } in waiting {
            let mut result = appending.result_until(waiting_since + time).await;
            if result.is_none() && (acks == Acks::Leader || !appending.replica.has_followers()) {
                result = appending.result_until(waiting_since + SHORTEST_DISK_WAIT).await;
            }
            response.responses[topic_at].partition_responses[partition_at] = match result {
                Some(result) => appending.respond(result),
                // The records may still be appended and committed.
                None => failed(appending.replica.index, ErrorCode::RequestTimedOut, None),
            };
        }
        adapt_to_version(&broker, &listener, version, &mut response);
        response.throttle_time_ms = throttle.time_ms();
        PreparedResponse { waited: waiting_since.elapsed(), ..response.into() }
    })
}

/// The outcome of a request with `acks=0`.
fn without_response(has_failed: bool, waiting: Vec<Waiting>) -> HandlerOutcome<ProduceResponse> {
    // Closing the connection is the only way to report an error.
    if has_failed {
        HandlerOutcome::Close(CloseReason::FailedWithoutAcks)
    } else if waiting.is_empty() {
        HandlerOutcome::NoResponse
    } else {
        HandlerOutcome::PendingWithoutResponse(Box::pin(async move {
            for Waiting { mut appending, .. } in waiting {
                let result = appending.append.result().await;
                if appending.respond(result).error_code != 0 {
                    return Some(CloseReason::FailedWithoutAcks);
                }
            }
            None
        }))
    }
}

/// First version that knows `KAFKA_STORAGE_ERROR` (KIP-112).
const KNOWS_STORAGE_ERROR: i16 = 4;
/// First version whose response names the current leaders (KIP-951).
const KNOWS_LEADERS: i16 = 10;

/// Tells the client as much about a lost leader as its version can express.
fn adapt_to_version(broker: &Broker, listener: &str, version: i16, response: &mut ProduceResponse) {
    if version >= KNOWS_LEADERS {
        name_leaders(broker, listener, response);
    } else if version < KNOWS_STORAGE_ERROR {
        // A client gives up after an unknown code, but looks for the new leader after this one.
        let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses);
        for partition in partitions.filter(|partition| partition.error_code == ErrorCode::KafkaStorageError.code()) {
            partition.error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    }
}

/// Adds the current leaders of partitions that this broker does not lead.
fn name_leaders(broker: &Broker, listener: &str, response: &mut ProduceResponse) {
    let not_leader = ErrorCode::NotLeaderOrFollower.code();
    let endpoints = &mut response.node_endpoints;
    for topic in &mut response.responses {
        for partition in topic.partition_responses.iter_mut().filter(|p| p.error_code == not_leader) {
            let id = if topic.topic_id.is_nil() { broker.replicas.topic(&topic.name).map(|t| t.id) } else { None };
            let id = id.unwrap_or(TopicId(topic.topic_id));
            let (leader, endpoint) = current_leader(broker, listener, id, partition.index);
            partition.current_leader = leader;
            endpoints.extend(endpoint.filter(|new| endpoints.iter().all(|known| known.node_id != new.node_id)));
        }
    }
}

/// Upper limit of a request's timeout. Above the request timeout of all clients.
const LONGEST_WAIT: Duration = Duration::from_mins(5);
/// Lower limit of the timeout for a batch that waits only for this broker's disk: the default of `request.timeout.ms`. Kafka's
/// timeout applies only to replication, so a client may send 0.
const SHORTEST_DISK_WAIT: Duration = Duration::from_secs(30);

/// A partition whose records are not yet written, or not yet committed.
struct Waiting {
    topic_at: usize,
    partition_at: usize,
    appending: Appending,
    /// Set if many batches wait for the partition.
    _permit: Option<LimitPermit>,
}

/// Records that have their place in the log.
struct Appending {
    replica: Arc<Replica>,
    /// Size of the records.
    bytes: usize,
    version: i16,
    software: ProducerSoftware,
    producer_id: ProducerId,
    /// First sequence number of the batch.
    sequence: i32,
    append: PendingAppend,
    /// Set if the records are only queued so far ([`odradek_net::joined_writes`]).
    write: Option<DeferredWrite>,
}

impl Drop for Appending {
    fn drop(&mut self) {
        // The deferred batch of a closed connection is still written.
        if self.write.is_some() {
            self.count_load();
        }
    }
}

impl Appending {
    /// Gives a batch its place in the log.
    fn start(
        batch: ProducedBatch,
        connection: &ConnectionContext,
        transactional_id: Option<&Arc<str>>,
        version: i16,
        acks: Acks,
        now_ms: i64,
        defers: bool,
    ) -> Result<Self, PartitionProduceResponse> {
        let ProducedBatch { replica, batch, bytes } = batch;
        let (producer_id, sequence) = (batch.header().producer_id, batch.header().base_sequence);
        let software = producer_software(connection);
        let appended = match transactional_id.filter(|_| batch.header().is_transactional()) {
            Some(id) => replica.append_in_transaction(batch, id, software, acks, now_ms).map(|append| (append, None)),
            None if defers => replica.append_deferred(batch, acks, now_ms).map(|(append, write)| (append, Some(write))),
            None => replica.append(batch, acks, now_ms).map(|append| (append, None)),
        };
        match appended {
            Ok((append, write)) => Ok(Self { replica, bytes, version, software, producer_id, sequence, append, write }),
            Err(error) => {
                replica.metrics.failed_produce_requests.inc();
                Err(append_failed(replica.index, version, &error.into()))
            }
        }
    }

    /// Counts the batch as load. A pending batch counts too, since it is stored even if its request times out or its client
    /// leaves.
    fn count_load(&mut self) {
        if self.append.may_add_records() {
            self.replica.count_write(self.bytes);
        }
    }

    /// Counts a batch that is not deferred, and returns its result if that is known already.
    fn first_result(&mut self) -> Option<Result<LogAppendInfo, AppendFailure>> {
        if self.write.is_some() {
            return None;
        }
        self.count_load();
        self.append.try_result()
    }

    /// Writes a deferred batch and then counts it, because only the write recognises a duplicate.
    fn run_deferred_write(&mut self) {
        if let Some(write) = self.write.take() {
            write.run();
            self.count_load();
        }
    }

    /// Waits for the result. `None` at the deadline.
    async fn result_until(&mut self, deadline: Instant) -> Option<Result<LogAppendInfo, AppendFailure>> {
        if let Some(result) = self.append.try_result() {
            return Some(result);
        }
        timeout_at(deadline, wake_directly(self.append.result())).await.ok()
    }

    /// Rejects a duplicate that may contain other records than the batch in the log (docs/protocol/transactions.md, "Sequence
    /// numbers that are used again").
    fn check_duplicate(&self, appended: LogAppendInfo) -> Result<LogAppendInfo, AppendFailure> {
        let is_rejected = match self.software {
            ProducerSoftware::Librdkafka => appended.may_differ_from_original,
            // KafkaJS gives a retry new timestamps.
            ProducerSoftware::Unnamed => appended.may_have_other_records,
            ProducerSoftware::Other => false,
        };
        if is_rejected {
            let reused = LogAppendError::SequenceReused { producer_id: self.producer_id, sequence: self.sequence };
            return Err(AppendError::Log(reused).into());
        }
        Ok(appended)
    }

    fn respond(&self, result: Result<LogAppendInfo, AppendFailure>) -> PartitionProduceResponse {
        let Self { replica, bytes, version, .. } = self;
        let appended = match result.and_then(|appended| self.check_duplicate(appended)) {
            Ok(appended) => appended,
            Err(failure) => {
                replica.metrics.failed_produce_requests.inc();
                return append_failed(replica.index, *version, &failure);
            }
        };
        if !appended.duplicate {
            replica.metrics.bytes_in.inc_by(*bytes as u64);
            replica.metrics.messages_in.inc_by((appended.last_offset - appended.base_offset + 1) as u64);
        }
        PartitionProduceResponse {
            index: replica.index,
            base_offset: appended.base_offset,
            log_append_time_ms: appended.log_append_time_ms.unwrap_or(-1),
            log_start_offset: if *version >= 5 { appended.log_start_offset } else { -1 },
            ..PartitionProduceResponse::default()
        }
    }
}

fn producer_software(connection: &ConnectionContext) -> ProducerSoftware {
    match connection.client_software() {
        _ if connection.is_librdkafka() => ProducerSoftware::Librdkafka,
        ("", _) => ProducerSoftware::Unnamed,
        _ => ProducerSoftware::Other,
    }
}

/// First version that knows `TRANSACTION_ABORTABLE` (KIP-890).
const KNOWS_ABORTABLE: i16 = 11;
/// First version in which the leader adds partitions to transactions, so that it may return `CONCURRENT_TRANSACTIONS`.
const KNOWS_CONCURRENT: i16 = 12;

fn append_failed(index: i32, version: i16, failure: &AppendFailure) -> PartitionProduceResponse {
    let code = match failure {
        AppendFailure::Refused(error) => produce_code(error),
        AppendFailure::Partition(error) => {
            older_transaction_code(append_code(error), version >= KNOWS_ABORTABLE, version >= KNOWS_CONCURRENT)
        }
        AppendFailure::NotCommitted(outcome) => return failed(index, produce_outcome_code(*outcome), None),
    };
    let mut response = failed(index, code, Some(failure.to_string()));
    if code == ErrorCode::UnknownProducerId && version >= 5 {
        // Java's producer aborts only if it has an acknowledged offset at or above this one, and retries otherwise.
        response.log_start_offset = 0;
    }
    if let AppendFailure::Refused(ProduceError::InvalidRecords { errors, .. }) = failure {
        let errors = errors.iter().map(|error| BatchIndexAndErrorMessage {
            batch_index: error.batch_index,
            batch_index_error_message: Some(error.message.as_str().into()),
        });
        response.record_errors = errors.collect();
    }
    response
}

/// The response that refuses the whole request.
fn refuse_all(topics: Vec<TopicProduceData>, code: ErrorCode) -> ProduceResponse {
    let refuse = |topic: TopicProduceData| TopicProduceResponse {
        name: topic.name.detached(),
        topic_id: topic.topic_id,
        partition_responses: topic.partition_data.iter().map(|data| failed(data.index, code, None)).collect(),
    };
    ProduceResponse { responses: topics.into_iter().map(refuse).collect(), ..ProduceResponse::default() }
}

fn failed(index: i32, code: ErrorCode, message: Option<String>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: code.code(),
        base_offset: -1,
        error_message: message.map(Into::into),
        ..PartitionProduceResponse::default()
    }
}
