// SPDX-License-Identifier: Apache-2.0
//! Appends batches that are part of a transaction.
//!
//! Batches that are waiting for the transaction coordinator are held in the partition. The verification requests go to
//! a task in the server, which finds the coordinator. This module must not depend on how the coordinator is contacted.
use std::sync::Arc;

use odradek_model::{ProducerIdAndEpoch, Timestamp, TransactionVersion};
use odradek_partition::{
    Acks, AppendError, AppendOutcome, CheckVerdict, CompletedCheck, HeldProducer, ProducerSoftware, TransactionCheck,
    TransactionRefusal,
};
use odradek_records::ValidatedBatch;
use tokio::sync::{mpsc, oneshot};

use super::writes::PendingAppend;
use super::{Replica, Waiter};

/// Asks the coordinator whether a producer's transaction includes a partition (KIP-890). Requests wait for
/// [`Self::answer`]; dropping it refuses them.
#[derive(Debug)]
#[must_use = "requests wait for the answer"]
pub struct PendingVerification {
    replica: Arc<Replica>,
    /// `None` after the answer.
    check: Option<TransactionCheck>,
    answered: Option<oneshot::Sender<Result<(), TransactionRefusal>>>,
}

/// Where partitions send their verifications. There is at most one for each producer of a partition whose request waits, so
/// the memory for requests bounds them.
pub type VerificationQueue = mpsc::UnboundedSender<PendingVerification>;

impl PendingVerification {
    /// The partition.
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// What the coordinator has to verify.
    pub fn check(&self) -> &TransactionCheck {
        self.check.as_ref().expect("there is no answer yet")
    }

    /// Passes the coordinator's answer to the waiting requests.
    pub fn answer(mut self, answer: Result<(), TransactionRefusal>) {
        self.complete(answer);
    }

    fn complete(&mut self, answer: Result<(), TransactionRefusal>) {
        let Some(check) = self.check.take() else { return };
        self.replica.complete_transaction_check(&check, answer);
        if let Some(answered) = self.answered.take() {
            // The client may have disconnected.
            let _ = answered.send(answer);
        }
    }
}

impl Drop for PendingVerification {
    fn drop(&mut self) {
        self.complete(Err(TransactionRefusal::CoordinatorUnavailable));
    }
}

/// Keeps the batches of a producer waiting. Dropping it releases them.
#[derive(Debug)]
#[must_use = "batches wait until it is dropped"]
pub struct ProducerHold {
    replica: Arc<Replica>,
    held: HeldProducer,
}

impl ProducerHold {
    pub fn producer(&self) -> ProducerIdAndEpoch {
        self.held.producer
    }
}

impl Drop for ProducerHold {
    fn drop(&mut self) {
        let completed = self.replica.lock().release_producer(&self.held);
        self.replica.follow_check(completed);
    }
}

impl Replica {
    /// See [`Partition::hold_producer`](odradek_partition::Partition::hold_producer).
    pub fn hold_producer(self: &Arc<Self>, producer: ProducerIdAndEpoch) -> Option<ProducerHold> {
        let held = self.lock().hold_producer(producer)?;
        Some(ProducerHold { replica: Arc::clone(self), held })
    }

    /// As [`Self::append`], for a client's batch in a transaction.
    ///
    /// # Errors
    /// Fails if this replica does not lead. With `acks=all`, also fails if the ISR is too small or too many requests
    /// are waiting.
    pub fn append_in_transaction(
        self: &Arc<Self>,
        batch: ValidatedBatch,
        transactional_id: &Arc<str>,
        software: ProducerSoftware,
        acks: Acks,
        now_ms: Timestamp,
    ) -> Result<PendingAppend, AppendError> {
        let (sender, result) = oneshot::channel();
        let wait = self.insert_waiter(Waiter::Append(sender, None));
        let enqueued = self.lock().enqueue_in_transaction(wait.token, batch, transactional_id, software, acks, now_ms);
        match enqueued? {
            Some(check) => self.ask(check, None),
            None => self.write_queued(),
        }
        Ok(PendingAppend::new(result, wait))
    }

    /// Makes sure that a producer's transaction includes this partition, for a coordinator's records in it. The partition
    /// limits the number of verifications, and their sender the time of each.
    ///
    /// # Errors
    /// Fails if this replica does not lead, or if the transaction coordinator is unavailable or does not confirm the
    /// partition.
    pub async fn confirm_transaction(
        self: &Arc<Self>,
        transactional_id: &Arc<str>,
        producer: ProducerIdAndEpoch,
        version: TransactionVersion,
    ) -> Result<(), AppendError> {
        let check = self.lock().check_transaction(transactional_id, producer, version)?;
        let Some(mut check) = check else { return Ok(()) };
        loop {
            let (answered, answer) = oneshot::channel();
            self.ask(check.clone(), Some(answered));
            let answer = answer.await.unwrap_or(Err(TransactionRefusal::CoordinatorUnavailable));
            let verdict = self.lock().check_verdict(&check, answer);
            match verdict {
                CheckVerdict::Confirmed => return Ok(()),
                CheckVerdict::AskAgain(next) => check = next,
                CheckVerdict::Refused(error) => return Err(error),
            }
        }
    }

    fn ask(
        self: &Arc<Self>,
        check: TransactionCheck,
        answered: Option<oneshot::Sender<Result<(), TransactionRefusal>>>,
    ) {
        let verification = PendingVerification { replica: Arc::clone(self), check: Some(check), answered };
        // If the broker stops, the verification is dropped, which refuses the requests.
        let _ = self.context.verifications.send(verification);
    }

    fn complete_transaction_check(self: &Arc<Self>, check: &TransactionCheck, answer: Result<(), TransactionRefusal>) {
        let completed = self.lock().complete_transaction_check(check, answer);
        self.follow_check(completed);
    }

    fn follow_check(self: &Arc<Self>, completed: CompletedCheck) {
        for AppendOutcome { token, result } in completed.refused {
            let waiter = self.waiters().remove(&token);
            if let (Some(Waiter::Append(sender, _)), Err(error)) = (waiter, result) {
                let _ = sender.send(Err(error.into()));
            }
        }
        if let Some(next) = completed.next {
            self.ask(next, None);
        }
        self.write_queued();
    }
}
