// SPDX-License-Identifier: Apache-2.0
//! Appends to the coordinator's log, replays the log when the coordinator loads, and reverts failed appends.

use std::sync::Arc;

use odradek_coordinator::{AppendError, AppendToken, JournalRecord, RequestToken};
use odradek_model::MonotonicTime;
use tracing::{debug, info, warn};

use super::{Phase, Timer, TransactionCoordinator, WaitingRequest};
use crate::messages::{TransactionEffect, TransactionResponse};
use crate::metadata::{TransactionMetadata, TransactionState};
use crate::planted::PlantedBug;
use crate::records::{decode_key, decode_value, encode_key, encode_value};
use crate::{RecordError, TransactionError};

/// An append is complete at this size. One more record has at most 1 MiB, so the batch stays far below the runtime's limit.
pub(super) const MAX_APPEND_BYTES: usize = 512 << 10;

/// A new value of a transactional id; `None` removes it.
pub(super) type Change = (Arc<str>, Option<TransactionMetadata>);

/// What follows the outcome of an append.
#[derive(Debug)]
pub(super) enum Completion {
    /// Nothing; a failure is logged.
    Nothing,
    /// The markers of a loaded `PREPARE_*`; after a failure, the same append.
    Resume,
    /// The response to a request.
    Reply(RequestToken, TransactionResponse),
    /// The request is handled again.
    Repeat(WaitingRequest),
}

/// An append whose outcome is unknown.
#[derive(Debug)]
pub(super) struct InFlightAppend {
    ids: Vec<Arc<str>>,
    /// The size of its records.
    bytes: usize,
    pub(super) completion: Completion,
}

impl TransactionCoordinator {
    /// Replays one record of the journal while loading. Ignores records of unknown types, as Kafka does: they matter to a
    /// newer program after a downgrade and another upgrade.
    pub(super) fn replay_record(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), RecordError> {
        assert_eq!(self.phase, Phase::Loading, "records are replayed before the coordinator serves");
        let Some(id) = decode_key(key)? else {
            debug!("ignoring record of unknown type");
            return Ok(());
        };
        match value.map(decode_value).transpose()? {
            None => {
                self.transactions.remove(id);
            }
            Some(metadata) => match self.transactions.get_mut(id) {
                Some(present) => present.replay(Some(metadata)),
                None => self.transactions.entry(Arc::from(id)).or_default().replay(Some(metadata)),
            },
        }
        Ok(())
    }

    /// Starts to serve after the last [`Self::replay_record`]. Partitions of ended transactions get a second marker if the
    /// previous coordinator has sent them one.
    pub(super) fn resume_transactions(&mut self) {
        assert_eq!(self.phase, Phase::Loading, "a coordinator is loaded once");
        self.phase = Phase::Active;
        let mut prepared = Vec::new();
        for (id, value) in &self.transactions {
            let Some(metadata) = value.committed() else { continue };
            if metadata.state == TransactionState::Ongoing {
                let open_ms = self.wall_ms.saturating_sub(metadata.started_ms).clamp(0, i64::from(i32::MAX));
                self.open_since.insert(Arc::clone(id), MonotonicTime(self.now.0.saturating_sub(open_ms)));
            } else if metadata.state.is_prepared() {
                prepared.push(Arc::clone(id));
            }
        }
        info!(ids = self.transactions.len(), prepared = prepared.len(), "transaction coordinator loaded");
        if self.settings.planted.has(PlantedBug::PreparedNotResumed) {
            prepared.clear();
        }
        for id in prepared {
            self.resume(&id);
        }
        self.schedule_checks();
    }

    /// Appends the changes, whose transactional ids have no other change in flight.
    pub(super) fn append(&mut self, changes: Vec<Change>, completion: Completion) {
        let token = self.next_append;
        self.next_append.0 += 1;
        let mut ids = Vec::with_capacity(changes.len());
        let mut records = Vec::with_capacity(changes.len());
        for (id, metadata) in changes {
            records.push(JournalRecord { key: encode_key(&id), value: metadata.as_ref().map(encode_value) });
            if metadata.as_ref().is_some_and(|metadata| metadata.state == TransactionState::PrepareCommit) {
                self.committing.entry(Arc::clone(&id)).or_insert(self.now);
            }
            let value = self.transactions.entry(Arc::clone(&id)).or_default();
            assert!(!value.is_changing(), "a transactional id has one change in flight");
            value.write(token, metadata);
            ids.push(id);
        }
        let bytes = records.iter().map(JournalRecord::size).sum();
        self.limits.bytes_in_flight.add(bytes);
        self.in_flight.insert(token, InFlightAppend { ids, bytes, completion });
        self.effects.push(TransactionEffect::Append { token, producer: None, records });
    }

    /// Handles the outcome of an append: committed or failed.
    pub(super) fn complete_append(&mut self, token: AppendToken, outcome: Result<(), AppendError>) {
        let Some(InFlightAppend { ids, bytes, completion }) = self.in_flight.remove(&token) else {
            // The coordinator was unloaded.
            return;
        };
        self.limits.bytes_in_flight.remove(bytes);
        for id in &ids {
            let value = self.transactions.get_mut(id).expect("an id with a change in flight stays");
            if outcome.is_ok() {
                value.commit(token);
            } else {
                value.revert(token);
            }
            if value.is_absent() {
                self.transactions.remove(id);
            }
        }
        if let Err(error) = &outcome {
            warn!(%error, records = ids.len(), "append to transaction journal failed; reverting the change");
        }
        match (completion, outcome.map_err(TransactionError::from)) {
            (Completion::Nothing, _) | (Completion::Resume, Ok(())) => {}
            (Completion::Resume, Err(_)) => return ids.into_iter().for_each(|id| self.retry(Timer::Resume(id))),
            (Completion::Reply(token, response), Ok(())) => self.reply(token, response),
            (Completion::Reply(token, response), Err(error)) => self.reply(token, response.with_error(error)),
            (Completion::Repeat(waiting), Ok(())) => self.wait_for_change(waiting),
            (Completion::Repeat(waiting), Err(error)) => {
                self.reply(waiting.token, waiting.request.error_response(error));
            }
        }
        for id in &ids {
            self.continue_after_append(id, outcome.is_ok());
        }
    }

    /// What the state of a transactional id requires after an append.
    fn continue_after_append(&mut self, id: &Arc<str>, is_committed: bool) {
        let state = self.committed(id).map(|metadata| metadata.state);
        if state != Some(TransactionState::PrepareCommit) {
            self.committing.remove(id);
        }
        // These two states are written for the transaction before the one that has begun.
        if is_committed && !matches!(state, Some(TransactionState::PrepareCommit | TransactionState::CompleteCommit)) {
            self.begun.remove(id);
        }
        match state {
            Some(TransactionState::Ongoing) => {
                self.open_since.entry(Arc::clone(id)).or_insert(self.now);
            }
            Some(TransactionState::PrepareCommit | TransactionState::PrepareAbort) => {
                self.open_since.remove(id);
                // Only COMPLETE_* can follow PREPARE_*, so that is what has failed.
                if is_committed { self.send_markers(id) } else { self.retry(Timer::Complete(Arc::clone(id))) }
            }
            Some(_) | None => {
                self.open_since.remove(id);
            }
        }
        if self.settled(id).is_ok() {
            self.handle_waiting_requests(id);
        }
    }
}
