// SPDX-License-Identifier: Apache-2.0
//! One attempt to build a batch of dead letters, in the turns and within the limits of the client that pays for it.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_net::shared_limit::LimitPermit;
use odradek_platform::threads::on_blocking_thread;
use odradek_share::Letter;
use odradek_share_state::Payer;
use tokio::time::sleep;

use super::batch::{Built, Obstacle, Origin};
use crate::queues::Queues;
use crate::queues::letter_limits::MAX_SMALL_BYTES;
use crate::queues::letter_target::LetterTarget;
use crate::request_limits::flow_of;

pub(super) struct LetterAttempt {
    pub(super) queues: Arc<Queues>,
    pub(super) origin: Origin,
    pub(super) letters: Vec<Letter>,
    pub(super) target: LetterTarget,
    pub(super) payer: Payer,
}

impl LetterAttempt {
    /// Returns the batch with the permit for its memory. The size of a compressed batch is not known in advance, so
    /// each attempt begins in a turn for small letters. The caller needs a deadline.
    pub(super) async fn run(self: Arc<Self>) -> Result<(Built, LimitPermit), Obstacle> {
        let (limits, account, group) = (&self.queues.letter_limits, &self.payer.account, &self.origin.group);
        self.check_limits()?;
        let (turn, this) = (limits.small.acquire_for_group(account, group).await, Arc::clone(&self));
        let build = move || {
            let _turn = turn;
            this.build(MAX_SMALL_BYTES)
        };
        match on_blocking_thread(build).await {
            Err(Obstacle::TooLarge) => {}
            result => return result,
        }
        let (turn, this) = (limits.large.acquire_for_group(account, group).await, Arc::clone(&self));
        sleep(Duration::from_millis(limits.large_pause_ms(self.queues.replicas.clock.monotonic()))).await;
        let build = move || {
            let _turn = turn;
            this.build(usize::MAX)
        };
        self.queues.reads.run_for_group(account, group, build).await
    }

    fn check_limits(&self) -> Result<(), Obstacle> {
        let is_paused = self.queues.letter_limits.is_paused(&self.target, self.queues.replicas.clock.monotonic());
        if is_paused || self.queues.quotas.throttles_dead_letters(&self.payer) {
            Err(Obstacle::Postponed)
        } else {
            Ok(())
        }
    }

    /// Checks and charges within the turn, so that attempts which have waited together cannot all pass the check.
    fn build(&self, max_bytes: usize) -> Result<(Built, LimitPermit), Obstacle> {
        self.check_limits()?;
        let limits = &self.queues.letter_limits;
        let built = self.origin.build(&self.letters, &self.queues.batches, max_bytes)?;
        if max_bytes > MAX_SMALL_BYTES {
            limits.record_large(built.work_bytes(), self.queues.replicas.clock.monotonic());
        }
        let memory = limits.memory.try_take(&flow_of(&self.payer.account), built.batch.as_ref().map_or(0, Bytes::len));
        let memory = memory.ok_or_else(|| "too many dead letters wait for their partitions".to_owned())?;
        self.queues.quotas.record_dead_letters(&self.payer, built.letter_bytes as u64);
        Ok((built, memory))
    }
}
