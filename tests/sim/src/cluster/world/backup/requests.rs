// SPDX-License-Identifier: Apache-2.0
//! Watches the requests of clients at the brokers, and sends the run's own requests, which bypass the network.

use bytes::Bytes;
use odradek_coordinator::journal_partition;
use odradek_groups::{GroupRequest, GroupResponse, OffsetCommit, PartitionCommit, TopicCommit};
use odradek_metadata::{AllocateProducerIds, ControllerCommand, ControllerReply, RestoreStage};
use odradek_model::{OFFSETS_TOPIC, Offset, TopicIdPartition};
use odradek_partition::{Acks, Isolation};
use odradek_records::{BatchBuilder, BatchOptions, Batches};

use super::GROUPS;
use crate::cluster::message::{CallId, ConsumerFetch, QueueRequest, QueueResponse, Request, Response, WorkerId};
use crate::cluster::oracle::backup::{Acknowledged, Numbers};
use crate::cluster::oracle::entries;
use crate::cluster::process::{Input, Process};
use crate::cluster::record;
use crate::cluster::workload::security;
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, Violation, ViolationKind};

/// The sender of the run's own requests, and its first call. No client or broker uses these numbers.
const SENDER: Endpoint = Endpoint::Client(usize::MAX);
const FIRST_CALL: CallId = 1 << 63;
/// This is above the longest wait of a fetch, and above the slowest fsync.
const REQUEST_TIMEOUT_MS: u64 = 1_500;
/// The time for each step of a run. The longest wait is 12 s, for an election after a loss of power.
const STEP_TIMEOUT_MS: u64 = 40_000;
const RETRY_MS: u64 = 50;
/// The number of records that each partition gets after a restore.
const NEW_RECORDS: u64 = 10;

/// A request whose response matters to the checker.
#[derive(Debug)]
pub(super) enum OpenCall {
    Produce(TopicIdPartition, Vec<u64>),
    Commit(&'static str, TopicIdPartition, Offset),
    ShareFetch(WorkerId),
    CreateAcl(u32),
}

// === impl World: all requests ===

impl World {
    /// Returns whether the other checkers are to see the input.
    pub(in crate::cluster::world) fn note_backup_input(&mut self, input: &Input) -> bool {
        let (Some(_), Input::Requested(from, call, request)) = (self.profile.backup, input) else { return true };
        let now_ms = self.wall_ms();
        match request {
            Request::Produce { key, records, acks: Acks::All, .. } => {
                let numbers = entries(records).into_iter().map(|entry| entry.value).collect();
                self.backup.calls.insert(*call, OpenCall::Produce(*key, numbers));
            }
            Request::Queue(request) => {
                self.backup.history.note_acknowledgements(request, now_ms);
                if let QueueRequest::Fetch(connection, _) = request {
                    self.backup.calls.insert(*call, OpenCall::ShareFetch(connection.worker));
                }
            }
            _ => {}
        }
        *from != SENDER && !self.backup.has_had_disaster
    }

    /// Returns the response, unless it is for the run itself.
    pub(in crate::cluster::world) fn note_backup_response(
        &mut self,
        id: usize,
        to: Endpoint,
        call: CallId,
        response: Response,
    ) -> Option<Response> {
        if matches!(to, Endpoint::Client(_)) && self.must_reject_clients() {
            let reason = format!("broker {id} answers in the stage {:?}: {response:?}", self.backup.stage);
            self.sim.violate(ViolationKind::ClientAdmittedEarly, reason);
        }
        let (at_ms, history) = (self.wall_ms(), &mut self.backup.history);
        match (self.backup.calls.remove(&call), &response) {
            (Some(OpenCall::Produce(key, numbers)), Response::Produce(Ok(produced))) => {
                let leader_epoch = produced.leader_epoch;
                let records = numbers.into_iter().zip(produced.base_offset..);
                let records = records.map(|(number, offset)| Acknowledged { at_ms, leader_epoch, offset, number });
                history.partitions.entry(key).and_modify(|partition| partition.acknowledged.extend(records));
            }
            (Some(OpenCall::Commit(group, key, offset)), Response::Group(Ok(GroupResponse::Commit(commit))))
                if commit.topics.iter().flat_map(|topic| &topic.partitions).all(|(_, error)| error.is_none()) =>
            {
                history.partitions.entry(key).and_modify(|partition| partition.commits.push((group, at_ms, offset)));
            }
            (Some(OpenCall::CreateAcl(number)), Response::Admin(Some(ControllerReply::CreateAcls(outcomes))))
                if outcomes.iter().all(Result::is_ok) =>
            {
                history.acls.push((number, at_ms));
            }
            (Some(OpenCall::ShareFetch(worker)), Response::Queue(QueueResponse::Fetch(fetched))) => {
                let queue = self.profile.queue.expect("a run with a queue");
                history.note_deliveries(worker, fetched, queue.delivery_limit, at_ms);
            }
            _ => {}
        }
        if to != SENDER {
            return Some(response);
        }
        self.backup.responses.insert(call, response);
        None
    }

    fn must_reject_clients(&self) -> bool {
        self.backup.destroyed_clusters > 0
            && self.newest_image.cluster_restore().is_none_or(|restore| restore.stage != RestoreStage::Done)
    }
}

// === impl World: the run's own requests ===

impl World {
    /// Runs the cluster for a while, and notes the recovery points that controllers report then.
    pub(super) fn advance(&mut self, duration_ms: u64) -> Result<(), Violation> {
        self.run_until(self.sim.now + duration_ms);
        let statuses = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref()?.broker().tiering.as_deref()?.backup_status());
        let (point_ms, history) =
            (statuses.filter_map(|status| status.recovery_point_ms).max(), &mut self.backup.history);
        if let Some(point_ms) = point_ms.filter(|point_ms| *point_ms > history.reported_point_ms && !history.is_paused)
        {
            history.reported_point_ms = point_ms;
            self.sim.trace(|| format!("backup: the reported recovery point is {point_ms}"));
        }
        self.sim.violation.clone().map_or(Ok(()), Err)
    }

    /// Repeats an attempt until it succeeds, or returns its last error after the timeout.
    pub(super) fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, Violation>,
    ) -> Result<T, Violation> {
        let deadline = self.sim.now + STEP_TIMEOUT_MS;
        loop {
            let outcome = attempt(self);
            if outcome.is_ok() || self.sim.now > deadline {
                return outcome;
            }
            self.advance(RETRY_MS)?;
        }
    }

    fn submit(&mut self, broker: usize, request: Request) -> CallId {
        self.backup.sequence += 1;
        let call = FIRST_CALL + self.backup.sequence;
        self.sim.schedule_input(0, self.sim.process(broker), Input::Requested(SENDER, call, request));
        call
    }

    /// Sends a request, and waits for its response. Returns `None` without a broker, and after the timeout.
    pub(super) fn ask(&mut self, broker: Option<usize>, request: Request) -> Option<Response> {
        let (call, deadline) = (self.submit(broker?, request), self.sim.now + REQUEST_TIMEOUT_MS);
        while self.sim.now < deadline && !self.backup.responses.contains_key(&call) {
            self.run_until(self.sim.now + 2);
        }
        self.backup.responses.remove(&call)
    }

    /// Sends a command to the active controller, if there is one. The metadata shows the outcome.
    pub(super) fn submit_command(&mut self, command: ControllerCommand) {
        if let Some(controller) = self.controller() {
            self.submit(controller, Request::Admin(command));
        }
    }

    /// The simulated producers choose their own ids, so no broker would ask for any.
    pub(super) fn allocate_producer_ids(&mut self) {
        let first = self.newest_image.brokers().next().map(|broker| (broker.id, broker.epoch));
        if let Some((broker_id, broker_epoch)) = first {
            self.submit_command(ControllerCommand::AllocateProducerIds(AllocateProducerIds {
                broker_id,
                broker_epoch,
            }));
        }
    }

    /// The administrator rarely gets to its first ACL in these short runs.
    pub(super) fn create_acl(&mut self) {
        let Some(controller) = self.controller() else { return };
        // Every third number stands for an ACL, and the administrator's numbers are far lower.
        let number = 3 * (1_000 + self.backup.sequence as u32);
        let call = self.submit(controller, Request::Admin(security::command(number)));
        self.backup.calls.insert(call, OpenCall::CreateAcl(number));
    }

    pub(super) fn group_coordinator_id(&self, group: &str) -> Option<usize> {
        let topic = self.newest_image.topic(OFFSETS_TOPIC)?;
        let partition = journal_partition(group, topic.partitions.len() as i32);
        self.leader_id(TopicIdPartition { topic: topic.id, partition })
    }

    /// Commits the offset of one of the [`GROUPS`].
    pub(super) fn commit_offset(&mut self, key: TopicIdPartition) {
        let (group, lead) = self.sim.random.pick(&GROUPS);
        let Some(coordinator) = self.group_coordinator_id(group) else { return };
        let offset = self.backup.history.partitions[&key].acknowledged_end() + lead;
        let partitions = vec![PartitionCommit { partition: key.partition, offset, leader_epoch: -1, metadata: None }];
        let commit = OffsetCommit {
            group_id: group.into(),
            generation_id: -1,
            member_id: "".into(),
            group_instance_id: None,
            retention_time_ms: -1,
            knows_group_id_not_found: true,
            topics: vec![TopicCommit { topic: self.topic_name(key).into(), topic_id: key.topic, partitions }],
        };
        let call = self.submit(coordinator, Request::Group(group.to_owned(), GroupRequest::Commit(commit)));
        self.backup.calls.insert(call, OpenCall::Commit(group, key, offset));
    }

    pub(super) fn fetch_request(&self, key: TopicIdPartition, offset: Offset) -> Request {
        let leader_epoch = self.newest_image.partition(key).map_or(-1, |partition| partition.leader_epoch);
        Request::ConsumerFetch(ConsumerFetch {
            key,
            leader_epoch,
            offset,
            isolation: Isolation::ReadCommitted,
            rack: None,
        })
    }

    /// Acts as a consumer that connects during the restore of the cluster. A fetch goes through the broker's dispatcher.
    pub(super) fn fetch_during_restore(&mut self) {
        let id = self.sim.random.between(0, self.machines.len() as u64 - 1) as usize;
        if self.must_reject_clients()
            && self.machines[id].process.as_ref().is_some_and(Process::is_serving)
            && let Some(key) = self.backup.history.partitions.keys().next().copied()
        {
            self.sim.tally.note(Happening::RequestDuringRestore);
            self.submit(id, self.fetch_request(key, 0));
        }
    }

    /// Returns a batch of new records, and their numbers.
    fn new_batch(&mut self, count: u64, options: BatchOptions) -> (Bytes, Vec<u64>) {
        let (mut batch, mut numbers) = (BatchBuilder::new(options), Vec::new());
        for index in 1..=count {
            self.backup.sequence += 1;
            // Client 0 is the administrator, which writes no records. Workers accept the jobs with high keys.
            let number = record::number(0, self.backup.sequence, record::KEYS - index, false);
            record::append(&mut batch, self.wall_ms(), number, 0);
            numbers.push(number);
        }
        (batch.build(), numbers)
    }

    /// Sends a batch once, if the partition has a leader, and does not wait for the response.
    pub(super) fn send_new_records(&mut self, key: TopicIdPartition, count: u64) {
        if let Some(leader) = self.leader_id(key) {
            let (records, _) = self.new_batch(count, BatchOptions::default());
            self.submit(leader, Request::Produce { key, records, acks: Acks::All, transaction: None });
        }
    }

    /// Writes a batch to a restored partition that ends at `log_end`, and returns its records.
    pub(super) fn write_new_records(&mut self, key: TopicIdPartition, log_end: Offset) -> Result<Numbers, Violation> {
        self.write_batch(key, log_end, BatchOptions::default())
    }

    /// Writes the first batch of a producer that has also written to the original of a restored topic, if the log shows one.
    pub(super) fn write_as_old_producer(&mut self, key: TopicIdPartition, log_end: Offset) -> Result<(), Violation> {
        let leader = self.leader_id(key).and_then(|id| self.machines[id].process.as_ref());
        let log = leader.and_then(|leader| leader.read_log(key)).unwrap_or_default();
        let headers = Batches::new(&log).map_while(Result::ok).map(|batch| batch.header);
        let Some(last) = headers.filter(|header| header.has_producer_id() && !header.is_transactional()).last() else {
            return Ok(());
        };
        self.write_batch(key, log_end, BatchOptions::idempotent(last.producer_id, last.producer_epoch, 0)).map(drop)
    }

    fn write_batch(
        &mut self,
        key: TopicIdPartition,
        log_end: Offset,
        options: BatchOptions,
    ) -> Result<Numbers, Violation> {
        let (records, numbers) = self.new_batch(NEW_RECORDS, options);
        let base_offset = self.retry(|world| {
            let request = Request::Produce { key, records: records.clone(), acks: Acks::All, transaction: None };
            match world.ask(world.leader_id(key), request) {
                Some(Response::Produce(Ok(produced))) => Ok(produced.base_offset),
                other => {
                    let violation = Violation::new(ViolationKind::ClientStuck, format!("a producer gets {other:?}"));
                    Err(world.with_partition(key, violation))
                }
            }
        })?;
        if base_offset < log_end {
            let reason = format!("a new record gets offset {base_offset}, but the restored log ended at {log_end}");
            return Err(self.with_partition(key, Violation::new(ViolationKind::RestoredRecordMissing, reason)));
        }
        Ok((base_offset..).zip(numbers).collect())
    }
}
