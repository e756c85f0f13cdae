// SPDX-License-Identifier: Apache-2.0
//! The share coordinator and the calls to it, which follow the same steps and retries as the server's `share_state`.

use odradek_coordinator::Output;
use odradek_model::Offset;
use odradek_share::Ticket;
use odradek_share_state::{EpochOffset, Operation, Outcome, ShareKey, StartAt, StateEpoch, StateError};

use super::{Event, World};
use crate::Happening;

/// Shorter than the server's 5 s, so that more calls fail.
const STEP_TIMEOUT_MS: u64 = 2_000;
const RETRY_PAUSE_MS: (u64, u64) = (10, 250);

#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Leader { broker: usize, incarnation: u64, ticket: Ticket },
    Group { job: u64, index: usize, start: Option<StartAt> },
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Asks the partition's leader for the start of a state epoch.
    Resolve(StateEpoch, StartAt),
    Execute(Operation),
    /// Tells the partition's leader that lower epochs have ended.
    Invalidate(StateEpoch),
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    caller: Caller,
    key: ShareKey,
    step: Step,
    deadline: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Attempt {
    id: u64,
    call: Call,
    /// The partition's leader when the attempt was sent.
    leader: usize,
}

#[derive(Debug)]
pub(super) enum Answer {
    Start(EpochOffset),
    Outcome(Outcome),
}

impl World {
    pub(super) fn start_step(&mut self, caller: Caller, key: ShareKey, step: Step) {
        self.send_attempt(Call { caller, key, step, deadline: self.sim.now + STEP_TIMEOUT_MS });
    }

    pub(super) fn send_attempt(&mut self, call: Call) {
        let id = self.new_id();
        self.calls.insert(id, call.clone());
        let Some(leader) = self.current_log(call.key.partition).map(|log| log.leader) else {
            return self.sim.schedule(1, Event::Answer(id, Err(StateError::UnknownPartition)));
        };
        self.sim.schedule(STEP_TIMEOUT_MS / 2, Event::Answer(id, Err(StateError::Unavailable)));
        if self.has_fault(self.profile.message_faults) {
            // A connection broke earlier. Its copy still arrives, and the answer reaches no caller.
            self.sim.tally.note(Happening::MessageRepeated);
            let after = self.sim.random.between(1, 6_000);
            self.sim.schedule(after, Event::Attempt(Box::new(Attempt { id: 0, call: call.clone(), leader })));
        }
        self.send(Event::Attempt(Box::new(Attempt { id, call, leader })));
    }

    pub(super) fn handle_attempt(&mut self, attempt: Attempt) {
        let Call { key, step, caller, .. } = attempt.call.clone();
        let answer = match step {
            Step::Resolve(_, StartAt::Earliest | StartAt::Offset(0)) => Ok(Answer::Start(EpochOffset::EARLIEST)),
            Step::Resolve(_, start) => {
                self.log_of(attempt.leader, key.partition).ok_or(StateError::Unavailable).map(|log| {
                    let wanted = if let StartAt::Offset(offset) = start { offset } else { Offset::MAX };
                    Answer::Start(EpochOffset { leader_epoch: log.leader_epoch, offset: wanted.min(log.end()) })
                })
            }
            Step::Invalidate(below) => {
                self.call_leader(attempt.leader, |leader, _| leader.invalidate(&key, below));
                Ok(Answer::Outcome(Outcome::Done))
            }
            Step::Execute(operation) => {
                match (&operation, caller) {
                    (Operation::Initialize { state_epoch, start }, Caller::Group { start: Some(at), .. }) => {
                        let log = self.logs.get(&(key.partition, start.leader_epoch));
                        let first = log.and_then(|log| log.job(start.offset - 1)).map_or(0, |skipped| skipped.id + 1);
                        self.checker.epochs(&key).received(*state_epoch, Some((at, first)));
                    }
                    (Operation::Delete { state_epoch }, _) => self.checker.epochs(&key).received(*state_epoch, None),
                    _ => {}
                }
                let (now, wall_ms) = self.times();
                self.sim.trace(|| format!("share coordinator gets {}: {key:?}, {operation:?}", attempt.id));
                self.share_host.coordinator.handle((key, operation), attempt, now, wall_ms);
                return;
            }
        };
        self.send(Event::Answer(attempt.id, answer));
    }

    pub(super) fn drain_share_coordinator(&mut self) {
        assert!(!self.share_host.coordinator.has_panicked());
        while let Some(output) = self.share_host.coordinator.next_output() {
            match output {
                Output::Reply(Attempt { id, call, .. }, result) => {
                    self.sim.trace(|| format!("share coordinator answers {id}: {result:?}"));
                    if let Step::Execute(operation) = &call.step
                        && let Operation::Initialize { state_epoch, .. } | Operation::Delete { state_epoch } = operation
                        && result.is_ok()
                        && self.partitions.contains_key(&call.key.partition)
                    {
                        let is_deletion = matches!(operation, Operation::Delete { .. });
                        self.sim.check(self.checker.epochs(&call.key).stored(*state_epoch, is_deletion));
                    }
                    if result == Err(StateError::FencedLeaderEpoch) {
                        self.sim.tally.note(Happening::ShareLeaderFenced);
                    }
                    self.send(Event::Answer(id, result.map(Answer::Outcome)));
                }
                Output::Append { token, batch, leader_epoch } => {
                    self.share_host.begin_append(token, &batch);
                    let after = self.disk_ms();
                    self.sim.schedule(after, Event::StateAppended(leader_epoch));
                }
            }
        }
    }

    pub(super) fn handle_answer(&mut self, id: u64, answer: Result<Answer, StateError>) {
        let Some(call) = self.calls.remove(&id) else { return };
        if matches!(call.caller, Caller::Leader { broker, incarnation, .. } if self.brokers[broker].incarnation != incarnation)
        {
            return;
        }
        let next = match (&call.step, answer) {
            (_, Err(StateError::Unavailable)) if self.sim.now < call.deadline => {
                let after = self.sim.random.between(RETRY_PAUSE_MS.0, RETRY_PAUSE_MS.1);
                return self.sim.schedule(after, Event::Retry(Box::new(call)));
            }
            (&Step::Resolve(state_epoch, _), Ok(Answer::Start(start))) => {
                Step::Execute(Operation::Initialize { state_epoch, start })
            }
            (Step::Execute(Operation::Initialize { state_epoch, .. }), Ok(_)) => Step::Invalidate(*state_epoch),
            (Step::Execute(Operation::Delete { state_epoch }), Ok(_)) => Step::Invalidate(state_epoch + 1),
            (
                &Step::Execute(Operation::Load { leader_epoch, .. }),
                Err(StateError::EpochEndNeeded { leader_epoch: stored }),
            ) => {
                let offset = self.logs[&(call.key.partition, leader_epoch)].epoch_end(stored);
                Step::Execute(Operation::Load {
                    leader_epoch,
                    epoch_end: Some(EpochOffset { leader_epoch: stored, offset }),
                })
            }
            (_, Ok(Answer::Start(_))) => unreachable!("only `Resolve` has this answer"),
            (_, Ok(Answer::Outcome(outcome))) => return self.end_call(&call, Ok(outcome)),
            (_, Err(error)) => return self.end_call(&call, Err(error)),
        };
        self.start_step(call.caller, call.key, next);
    }

    fn end_call(&mut self, Call { caller, key, step, .. }: &Call, result: Result<Outcome, StateError>) {
        match (*caller, step, result) {
            (Caller::Group { job, index, .. }, _, result) => self.end_state_call(job, index, result.map(drop)),
            (Caller::Leader { broker, ticket, .. }, _, Ok(Outcome::Loaded(loaded))) => {
                if self.brokers[broker].loads.get(key) == Some(&ticket) {
                    self.brokers[broker].writers.insert(key.clone(), loaded.writer);
                }
                self.call_leader(broker, |leader, now| leader.loaded(key, ticket, Ok(loaded), now));
            }
            (Caller::Leader { broker, ticket, .. }, Step::Execute(Operation::Load { .. }), Err(error)) => {
                self.call_leader(broker, |leader, now| leader.loaded(key, ticket, Err(error), now));
            }
            (Caller::Leader { broker, ticket, .. }, _, result) => {
                self.call_leader(broker, |leader, now| leader.executed(key, ticket, result, now));
            }
        }
    }

    pub(super) fn move_share_coordinator(&mut self) {
        self.sim.trace(|| "the share coordinator moves".to_owned());
        self.share_host.coordinator.unload();
        self.drain_share_coordinator();
        let times = self.times();
        self.share_host.load(&mut self.sim.random, self.topics.clone(), times);
    }
}
