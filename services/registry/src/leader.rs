// SPDX-License-Identifier: Apache-2.0
//! The state machine of the log's only writer. See "The leader" in `docs/protocol/schema-registry.md`.
//!
//! Invariant: the partition accepts a batch only if the leader knew all earlier changes in the log when it built that
//! batch. This holds no matter how many instances believe that they are elected.

use std::collections::VecDeque;

use odradek_model::{Account, PRODUCER_ID_JUMP};

use crate::bounds::MAX_BATCH_BYTES;
use crate::error::{Error, ErrorCode};
use crate::jumps::Jumps;
use crate::planted::{Planted, PlantedBug};
use crate::record::Record;
use crate::store::{Command, Reply, Store};

/// From the submission of a command to its reply: longer than the failover of a broker, shorter than the timeouts of clients.
pub const WRITE_TIMEOUT_MS: u64 = 15_000;

/// How long an epoch is used: far below Kafka's defaults for the expiry of producer ids (a day) and transactional ids (a week).
const RENEWAL_INTERVAL_MS: u64 = 3_600_000;

/// The pause after a failed request. Kafka's producer begins with 100 ms.
const RETRY_BACKOFF_MS: u64 = 200;

/// Commands that wait for their turn. Each may have a schema of 1 MiB.
const MAX_WAITING_COMMANDS: usize = 64;

/// After epoch 32,766 comes a new producer id, which does not fence the old one. So the last 64 epochs write only a NOOP, and
/// any one of these fences the last writer.
const MAX_WRITING_EPOCH: i16 = i16::MAX - 65;

/// The result of InitProducerId.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
}

/// What the driver has to do. It reports the outcome of each request, also after [`Leader::resign`]; no other request is
/// made until then.
#[derive(Debug)]
pub enum Action {
    /// Send InitProducerId with the registry's transactional id, and call [`Leader::on_producer`].
    InitProducerId { current: Option<Producer> },
    /// Send InitProducerId without a transactional id, and call [`Leader::on_allocated_id`]. The new id only serves to
    /// show whether the cluster was restored.
    AllocateProducerId,
    /// Produce one batch outside of a transaction with `acks=all`, and call [`Leader::on_append`]. The batch may be sent
    /// again, but only unchanged.
    Append { producer: Producer, sequence: i32, records: Vec<Record> },
    /// Answer a command. After a success, the store that was passed to [`Leader::poll`] has the change.
    Reply { ticket: u64, result: Result<Reply, Error> },
    /// Another instance has fenced this one, which has resigned. Take part in a new election.
    StepDown,
}

/// Why a request to the brokers has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WriteFailure {
    /// The producer id or its epoch is out of date.
    Fenced,
    /// The topic does not accept a batch of this size.
    TooLarge,
    /// Any other error, or no response. The request may still take effect.
    Unknown(String),
}

#[derive(Clone, Copy, Debug)]
struct Epoch {
    producer: Producer,
    /// 0 until the NOOP is acknowledged. An epoch ends long before this could wrap.
    next_sequence: i32,
    /// Nothing is written with the epoch from then on.
    renew_at_ms: u64,
}

#[derive(Clone, Copy, Debug)]
enum Request {
    InitProducerId {
        sent_ms: u64,
    },
    AllocateProducerId,
    Noop,
    Write {
        expected_offset: i64,
        records: i32,
    },
    /// Made before a resignation. Its outcome is ignored.
    Abandoned,
}

#[derive(Debug)]
struct Caller {
    ticket: u64,
    account: Account,
    deadline_ms: u64,
}

/// Runs commands one at a time. Call [`Self::poll`] until it returns `None` after each other call, after each change of the
/// store, and at [`Self::wake_at_ms`]. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub struct Leader {
    is_elected: bool,
    is_started: bool,
    epoch: Option<Epoch>,
    in_flight: Option<Request>,
    retry_at_ms: Option<u64>,
    /// The end of this leader's last batch. It decides nothing on a store that is behind.
    written_end: i64,
    waiting: VecDeque<(Caller, Command)>,
    /// How often the producer ids have jumped. It is looked up for the first waiting command, and valid only for it.
    jumps: Option<Jumps>,
    cluster_id: Option<String>,
    /// The command whose batch is in flight, or not read back yet.
    current: Option<(Caller, Reply)>,
    /// Replies and `StepDown`, until the next poll.
    outbox: VecDeque<Action>,
    /// Explains a timeout to the client.
    last_failure: Option<String>,
    planted: Planted,
}

impl Leader {
    /// Switches a planted bug on.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// Sets the id of the cluster that allocates the producer ids. Call it before [`Self::on_allocated_id`].
    pub fn set_cluster_id(&mut self, id: &str) {
        self.cluster_id = Some(id.to_owned());
    }

    /// This instance has won an election. It makes no request before [`Self::start`] or the first command.
    pub fn elect(&mut self) {
        self.is_elected = true;
    }

    /// Lets an elected instance fence its predecessor without waiting for a command.
    pub fn start(&mut self) {
        self.is_started = self.is_elected;
    }

    /// This instance is no longer elected. All its commands fail, although one may still take effect.
    pub fn resign(&mut self) {
        (self.is_elected, self.is_started) = (false, false);
        (self.epoch, self.retry_at_ms, self.written_end) = (None, None, 0);
        self.jumps = None;
        self.in_flight = self.in_flight.map(|_| Request::Abandoned);
        self.fail_current(Error::new(
            ErrorCode::Store,
            "The leader changed during the write, which may have taken effect",
        ));
        while let Some((caller, _)) = self.waiting.pop_front() {
            self.fail(caller.ticket, not_leader());
        }
    }

    /// Whether this instance accepts commands.
    pub fn is_elected(&self) -> bool {
        self.is_elected
    }

    /// Queues a command, which gets exactly one [`Action::Reply`] within [`WRITE_TIMEOUT_MS`].
    pub fn submit(&mut self, ticket: u64, command: Command, now_ms: u64) {
        self.submit_for(Account::COMMON, ticket, command, now_ms);
    }

    /// Like [`Self::submit`]. What the command stores counts against the allowance of `account`.
    pub fn submit_for(&mut self, account: Account, ticket: u64, command: Command, now_ms: u64) {
        if !self.is_elected {
            self.fail(ticket, not_leader());
        } else if self.waiting.len() >= MAX_WAITING_COMMANDS {
            self.fail(ticket, Error::new(ErrorCode::Timeout, "Too many writes are waiting. Try again"));
        } else {
            self.start();
            self.waiting.push_back((Caller { ticket, account, deadline_ms: now_ms + WRITE_TIMEOUT_MS }, command));
        }
    }

    /// When to poll if nothing else happens.
    pub fn wake_at_ms(&self) -> Option<u64> {
        let request = self.retry_at_ms.or(self.epoch.map(|epoch| epoch.renew_at_ms));
        let times = [
            request.filter(|_| self.in_flight.is_none() && self.current.is_none()),
            self.current.as_ref().map(|(caller, _)| caller.deadline_ms),
            self.waiting.front().map(|(caller, _)| caller.deadline_ms),
        ];
        times.into_iter().flatten().min()
    }

    /// The next thing to do, given this instance's newest store.
    pub fn poll(&mut self, store: &Store, now_ms: u64) -> Option<Action> {
        let is_caught_up = store.next_offset() >= self.written_end;
        if let Some((caller, mut reply)) = self.current.take_if(|_| self.in_flight.is_none() && is_caught_up) {
            if let Reply::Registered(version) = &mut reply {
                version.timestamp_ms = store.timestamp_ms(version);
            }
            return Some(Action::Reply { ticket: caller.ticket, result: Ok(reply) });
        }
        self.expire(now_ms);
        if let Some(action) = self.outbox.pop_front() {
            return Some(action);
        }
        if !self.is_started || self.in_flight.is_some() || self.current.is_some() || self.retry_at_ms.is_some() {
            return None;
        }
        match self.epoch.filter(|epoch| now_ms < epoch.renew_at_ms) {
            None => {
                self.in_flight = Some(Request::InitProducerId { sent_ms: now_ms });
                Some(Action::InitProducerId { current: self.epoch.map(|epoch| epoch.producer) })
            }
            Some(epoch) if self.planted.has(PlantedBug::NoNoop) => {
                is_caught_up.then(|| self.run_next_command(store, epoch)).flatten()
            }
            Some(epoch) if epoch.next_sequence == 0 => Some(self.append(Request::Noop, epoch, vec![Record::noop()])),
            Some(epoch) if is_caught_up => self.run_next_command(store, epoch),
            Some(_) => None,
        }
    }

    fn run_next_command(&mut self, store: &Store, epoch: Epoch) -> Option<Action> {
        if self.jumps.is_none() && matches!(self.waiting.front(), Some((_, Command::Register(_)))) {
            self.in_flight = Some(Request::AllocateProducerId);
            return Some(Action::AllocateProducerId);
        }
        let (caller, command) = self.waiting.pop_front()?;
        let decision = store.decide(&command, &self.jumps.take().unwrap_or_default(), self.planted);
        let decision = decision.and_then(|(records, reply)| Ok((store.charge(&caller.account, records)?, reply)));
        let result = match decision {
            Ok((records, reply)) if records.is_empty() => Ok(reply),
            Ok((records, _)) if records.iter().map(Record::batch_bytes).sum::<usize>() > MAX_BATCH_BYTES => {
                Err(too_large())
            }
            Ok((records, reply)) => {
                self.current = Some((caller, reply));
                let request = Request::Write { expected_offset: store.next_offset(), records: records.len() as i32 };
                return Some(self.append(request, epoch, records));
            }
            Err(error) => Err(error),
        };
        Some(Action::Reply { ticket: caller.ticket, result })
    }

    fn append(&mut self, request: Request, epoch: Epoch, records: Vec<Record>) -> Action {
        self.in_flight = Some(request);
        let producer = epoch.producer;
        let producer = if self.planted.has(PlantedBug::NoFencing) { Producer { id: -1, epoch: -1 } } else { producer };
        Action::Append { producer, sequence: epoch.next_sequence, records }
    }

    /// The outcome of [`Action::InitProducerId`].
    pub fn on_producer(&mut self, outcome: Result<Producer, WriteFailure>, now_ms: u64) {
        let Some(Request::InitProducerId { sent_ms }) = self.in_flight.take() else { return };
        match outcome {
            Ok(producer) => {
                let renew_at_ms = sent_ms + RENEWAL_INTERVAL_MS;
                let renew_at_ms = if self.planted.has(PlantedBug::NoRenewal) { u64::MAX } else { renew_at_ms };
                self.epoch = Some(Epoch { producer, next_sequence: 0, renew_at_ms });
            }
            Err(failure) => self.back_off(failure, now_ms),
        }
    }

    /// The outcome of [`Action::AllocateProducerId`].
    pub fn on_allocated_id(&mut self, outcome: Result<i64, WriteFailure>, now_ms: u64) {
        let Some(Request::AllocateProducerId) = self.in_flight.take() else { return };
        match outcome {
            Ok(id) => {
                let jumps = Jumps::new((id / PRODUCER_ID_JUMP) as i32, self.cluster_id.as_deref());
                self.jumps = self.waiting.front().map(|_| jumps);
            }
            Err(failure) => self.back_off(failure, now_ms),
        }
    }

    /// The outcome of [`Action::Append`]: the offset of the batch's first record.
    pub fn on_append(&mut self, outcome: Result<i64, WriteFailure>, now_ms: u64) {
        let outcome = outcome.and_then(|offset| match offset {
            0.. => Ok(offset),
            _ => Err(WriteFailure::Unknown("the broker has reported no offset".to_owned())),
        });
        match (self.in_flight.take(), outcome) {
            (Some(Request::Noop), Ok(offset)) => {
                let end = offset.saturating_add(1);
                let end = if self.planted.has(PlantedBug::NoopNotAwaited) { self.written_end } else { end };
                self.note_appended(end, 1);
                let is_last = self.epoch.is_some_and(|epoch| epoch.producer.epoch > MAX_WRITING_EPOCH);
                let is_last = is_last && !self.planted.has(PlantedBug::LastEpochsUsed);
                if is_last {
                    self.end_epoch();
                }
            }
            // The same NOOP is sent again, so an outage uses up no epochs.
            (Some(Request::Noop), Err(failure)) => self.back_off(failure, now_ms),
            (Some(Request::Write { expected_offset, records }), Ok(offset)) => {
                let end = offset.saturating_add(records.into());
                let end = if self.planted.has(PlantedBug::WriteNotAwaited) { self.written_end } else { end };
                self.note_appended(end, records);
                if offset != expected_offset {
                    let message = "The write has raced with another writer of the registry's topic. Try again";
                    self.fail_current(Error::new(ErrorCode::Store, message));
                }
            }
            (Some(Request::Write { .. }), Err(failure)) if self.planted.has(PlantedBug::UnknownOutcomeIgnored) => {
                self.on_failed_write(failure, now_ms);
            }
            (Some(Request::Write { .. }), Err(failure)) => {
                self.end_epoch();
                self.on_failed_write(failure, now_ms);
            }
            (None | Some(Request::Abandoned | Request::AllocateProducerId | Request::InitProducerId { .. }), _) => {}
        }
    }

    fn on_failed_write(&mut self, failure: WriteFailure, now_ms: u64) {
        match &failure {
            WriteFailure::Fenced => {}
            WriteFailure::TooLarge => return self.fail_current(too_large()),
            WriteFailure::Unknown(reason) => {
                let message = format!("The write was not confirmed, but may take effect: {reason}");
                self.fail_current(Error::new(ErrorCode::Store, message));
            }
        }
        self.back_off(failure, now_ms);
    }

    /// `end` is the offset after the last record of the batch.
    fn note_appended(&mut self, end: i64, records: i32) {
        self.last_failure = None;
        self.written_end = end;
        if let Some(epoch) = &mut self.epoch {
            epoch.next_sequence += records;
        }
    }

    /// The NOOP of the next epoch settles whether a batch of this one is in the log.
    fn end_epoch(&mut self) {
        if let Some(epoch) = &mut self.epoch {
            epoch.renew_at_ms = 0;
        }
    }

    fn back_off(&mut self, failure: WriteFailure, now_ms: u64) {
        match failure {
            WriteFailure::Fenced => {
                self.resign();
                self.outbox.push_back(Action::StepDown);
            }
            WriteFailure::TooLarge => self.last_failure = Some(too_large().message),
            WriteFailure::Unknown(reason) => self.last_failure = Some(reason),
        }
        self.retry_at_ms = Some(now_ms + RETRY_BACKOFF_MS);
    }

    fn expire(&mut self, now_ms: u64) {
        self.retry_at_ms.take_if(|retry_at_ms| *retry_at_ms <= now_ms);
        if self.current.as_ref().is_some_and(|(caller, _)| caller.deadline_ms <= now_ms) {
            self.fail_current(Error::new(ErrorCode::Timeout, "The write timed out, but may take effect"));
        }
        while let Some((caller, _)) = self.waiting.front().filter(|(caller, _)| caller.deadline_ms <= now_ms) {
            let reason = self.last_failure.as_deref().unwrap_or("the brokers are slow");
            self.fail(caller.ticket, Error::new(ErrorCode::Timeout, format!("The write timed out: {reason}")));
            self.waiting.pop_front();
            self.jumps = None;
        }
    }

    fn fail_current(&mut self, error: Error) {
        if let Some((caller, _)) = self.current.take() {
            self.fail(caller.ticket, error);
        }
    }

    fn fail(&mut self, ticket: u64, error: Error) {
        self.outbox.push_back(Action::Reply { ticket, result: Err(error) });
    }
}

fn not_leader() -> Error {
    Error::new(ErrorCode::NoLeader, "This instance is not the leader. Try again")
}

fn too_large() -> Error {
    Error::new(ErrorCode::TooLarge, "The change is too large for one batch of the registry's topic (max.message.bytes)")
}
