// SPDX-License-Identifier: Apache-2.0
//! The operations of a replica that leads a mirrored partition. Must not contact the source.
use std::sync::Arc;

use odradek_model::LeaderEpoch;
use odradek_partition::{LeadershipError, MirrorPosition};
use odradek_records::MirroredBatches;
use tokio::sync::oneshot;

use super::writes::PendingAppend;
use super::{AppendFailure, Replica, Waiter};

impl Replica {
    /// The offsets and the producers of the log. Does no I/O.
    ///
    /// # Errors
    /// Fails if this replica does not lead a mirror in `leader_epoch`.
    pub fn mirror_position(&self, leader_epoch: LeaderEpoch) -> Result<MirrorPosition, LeadershipError> {
        self.lock().mirror_position(leader_epoch)
    }

    /// Appends the batches of a mirror's source on a disk thread. The result arrives when they are committed. After a failed
    /// write, some of them may be in the log.
    ///
    /// # Errors
    /// Fails if this replica does not lead a mirror in the batches' leader epoch, if the ISR is too small, or if the previous
    /// batches are still waiting to be written.
    pub fn append_mirrored(self: &Arc<Self>, batches: MirroredBatches) -> Result<PendingAppend, AppendFailure> {
        let (sender, result) = oneshot::channel();
        // Inserted first, since another thread may write the batches at once.
        let wait = self.insert_waiter(Waiter::Append(sender, None));
        let mut partition = self.lock();
        let enqueued = partition.enqueue_mirrored(wait.token, batches, self.context.clock.now_ms());
        // A response may have megabytes and roll many segments, which is too much for a thread that serves sockets.
        self.release(partition);
        enqueued?;
        Ok(PendingAppend::new(result, wait))
    }
}
