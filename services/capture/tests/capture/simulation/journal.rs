// SPDX-License-Identifier: Apache-2.0
//! The simulated time, and what has happened in a history so far.

use std::collections::BTreeMap;
use std::fmt::Display;

pub(super) const DAY_MS: i64 = 86_400_000;
/// Each history begins a minute before the year 2030 does, so its rows belong to several days.
pub(super) const START_MS: i64 = 1_893_456_000_000 - 60_000;

/// A promise that the capture has broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Violation {
    /// A record is missing, and no reported gap contains it.
    Lost,
    /// A record has several rows, or a deleted row has returned.
    Repeated,
    /// A key still has a row that a later record should have replaced or removed.
    Stale,
    /// A row belongs to an aborted or an open transaction.
    Uncommitted,
    /// A valid record is stored as a bad one.
    WronglyBad,
    /// A row differs from its record, or is in the file of another day or hour.
    WrongRow,
    /// A snapshot names a file that does not exist, or a visible file has changed.
    MissingFile,
    /// A reported gap contains offsets that still exist, or a divergence was not reported.
    WrongReport,
    /// The writer demands that a person acts, although it has no documented reason.
    NeedlessStop,
    /// The table has not caught up after the last fault.
    Behind,
    /// The table keeps changing although the topic is idle.
    NotIdle,
    /// An assertion has failed.
    Panic,
}

/// How often each kind of event has happened.
pub(super) type Tally = BTreeMap<&'static str, u64>;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Journal {
    pub(super) now_ms: i64,
    pub(super) tally: Tally,
    /// One line for each event, if the run keeps them.
    pub(super) trace: Option<Vec<String>>,
    /// The first violation, which ends the history.
    pub(super) violation: Option<(Violation, String)>,
}

impl Journal {
    pub(super) fn note(&mut self, line: impl Display) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>7} {line}", self.now_ms - START_MS));
        }
    }

    pub(super) fn count(&mut self, event: &'static str, details: impl Display) {
        *self.tally.entry(event).or_default() += 1;
        self.note(format_args!("{event} {details}"));
    }

    pub(super) fn has(&self, event: &str) -> bool {
        self.tally.contains_key(event)
    }

    pub(super) fn fail(&mut self, violation: Violation, details: String) {
        if self.violation.is_none() {
            self.note(format_args!("{violation:?}: {details}"));
            self.violation = Some((violation, details));
        }
    }
}
