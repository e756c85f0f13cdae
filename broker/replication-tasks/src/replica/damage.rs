// SPDX-License-Identifier: Apache-2.0
//! The operations of a replica for the repairs of other brokers, and for readers that find damage.
use odradek_model::Offset;

use super::Replica;
use crate::repair_steps::{self, ReadReplicaResponse};

impl Replica {
    /// Answers a ReadReplica request. Blocks.
    pub(crate) fn answer_read(&self, offset: Offset, verify_only: bool) -> ReadReplicaResponse {
        let epochs = self.lock().leader_epochs();
        let response = repair_steps::answer_read(Some((self.reader.clone(), epochs)), offset, verify_only);
        let Some(facts) = self.tiered_facts() else { return response };
        ReadReplicaResponse {
            tiered_generation: facts.state.generation.into(),
            intact_start: facts.intact_start,
            ..response
        }
    }

    /// See [`odradek_log::LogReader::retire_cut_files`]. Blocks.
    pub(crate) fn retire_cut_files(&self) {
        if let Err(error) = self.reader.retire_cut_files() {
            tracing::warn!(topic = %self.topic, partition = self.index, %error, "cannot rename the log's outdated cut files");
        }
    }

    /// Asks for a verification of the segment that contains `offset`, and for a repair if it is damaged. Does no I/O.
    pub fn suspect_segment(&self, offset: Offset) {
        self.reader.suspect_offset(offset);
    }

    /// Whether the log has a range that is known to be damaged.
    pub fn has_damaged_range(&self) -> bool {
        self.reader.is_damaged()
    }

    /// Verifies the batch at `offset`, which a reader has found corrupt. If it is, a repair follows. Blocks.
    pub fn suspect_batch(&self, offset: Offset) {
        let _ = self.reader.read_verified(offset, 0);
    }
}
