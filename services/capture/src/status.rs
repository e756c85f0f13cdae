// SPDX-License-Identifier: Apache-2.0
//! What a writer reports about its table.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_capture_iceberg::{Error, ErrorKind, Position};
use odradek_model::{Offset, TopicName};
use parking_lot::Mutex;
use serde::Serialize;

/// What a writer is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub enum State {
    /// It has not read the topic yet.
    #[default]
    Starting,
    /// It reads and commits.
    Running,
    /// Something that it needs is unavailable, and it retries.
    Waiting,
    /// A person has to act. The writer still tries again from time to time, and so notices a repair.
    Stopped,
}

/// The state of one table. The counts cover the commits of this process.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TableStatus {
    /// The name of the topic.
    pub topic: String,
    /// The URL of the table, once it is known.
    pub location: Option<String>,
    /// What the writer is doing.
    pub state: State,
    /// Why it is waiting or stopped.
    pub reason: Option<String>,
    /// The Unix time of its last commit, in milliseconds.
    pub last_commit_ms: Option<i64>,
    /// The offsets between the table's position and the end of the topic, as of the last response of each leader.
    pub lag: Option<i64>,
    /// The keys with a row, if the table has one row for each key.
    pub keys: Option<u64>,
    /// Commits.
    pub commits: u64,
    /// Rows, including bad records that were kept.
    pub rows: u64,
    /// Records that could not be decoded.
    pub bad_records: u64,
    /// The last of them, with the reason.
    pub last_bad_record: Option<String>,
    /// How often records were deleted before the writer had read them.
    pub gaps: u64,
    /// The offsets in these gaps.
    pub missed_offsets: u64,
    /// The last gap.
    pub last_gap: Option<String>,
    /// How often a partition has lost records that the writer had read.
    pub divergences: u64,
    /// The last divergence.
    pub last_divergence: Option<String>,
    /// Why the last maintenance has failed. Rows are still committed.
    pub maintenance_error: Option<String>,
    /// What only the reports and the metrics need.
    #[serde(skip)]
    pub progress: Progress,
}

/// How far a table is, and what its writer has found. The times are Unix times in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The next offset of each partition behind the committed rows. It is empty while the position is unknown.
    pub offsets: BTreeMap<i32, Offset>,
    /// When the table should commit at the latest, if it has a lag.
    pub commit_due_ms: Option<i64>,
    /// When a commit last contained a bad record, or the writer last had one that was not committed yet.
    pub bad_record_ms: Option<i64>,
    /// The same for a gap.
    pub gap_ms: Option<i64>,
    /// The same for a divergence.
    pub divergence_ms: Option<i64>,
}

impl TableStatus {
    /// A lag that is new, or that is left after a commit, makes a commit due at `due_ms`.
    pub(crate) fn set_position(&mut self, committed: &Position, lag: Option<i64>, due_ms: i64) {
        self.lag = lag;
        self.progress.offsets = committed.partitions.iter().map(|(index, at)| (*index, at.next_offset)).collect();
        if let Some(lag) = lag {
            self.progress.commit_due_ms = (lag > 0).then(|| self.progress.commit_due_ms.unwrap_or(due_ms));
        }
    }
}

/// The current status of a table. Clones share it.
#[derive(Clone, Debug)]
pub struct Status(Arc<Mutex<TableStatus>>);

impl Status {
    pub(crate) fn new(topic: &TopicName) -> Self {
        Self(Arc::new(Mutex::new(TableStatus { topic: topic.to_string(), ..TableStatus::default() })))
    }

    /// A copy of the status.
    pub fn get(&self) -> TableStatus {
        self.0.lock().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut TableStatus)) {
        change(&mut self.0.lock());
    }

    /// Derives the state from the current problem, and logs a change.
    pub(crate) fn set_problem(&self, problem: Option<&Error>) {
        let state = match problem.map(|error| error.kind) {
            None => State::Running,
            Some(ErrorKind::Stopped) => State::Stopped,
            Some(ErrorKind::Unavailable | ErrorKind::Conflict) => State::Waiting,
        };
        let mut status = self.0.lock();
        status.reason = problem.map(|error| error.message.clone());
        if std::mem::replace(&mut status.state, state) == state {
            return;
        }
        let (topic, reason) = (&status.topic, status.reason.as_deref());
        match state {
            State::Starting | State::Running => tracing::info!(topic, "capture is running"),
            State::Waiting => tracing::warn!(topic, reason, "capture is waiting; retrying"),
            State::Stopped => tracing::error!(topic, reason, "capture has stopped; the table gets no new rows"),
        }
    }
}
