// SPDX-License-Identifier: Apache-2.0
//! The audit log of one broker: which events become lines, in which order, and within which limits
//! (docs/protocol/audit-log.md).
//!
//! [`AuditLog`] is a state machine. Its caller reports events with the time, takes finished lines from it, writes them, and
//! calls [`AuditLog::tick`] about once a minute. The caller must not execute a change before it has written the change's first
//! line.
//!
//! This crate must not depend on protocol messages, nor on where the lines go.
mod event;
mod line_rate;
mod log;
mod summaries;
#[cfg(test)]
mod tests;
mod topic_buffer;

pub use event::{Activity, Caller, EventType, Fields, MAX_LINE_BYTES, MAX_TEXT_BYTES, escaped_len};
pub use log::{AuditLog, Batch, Begun, ChangeList, ChangeResult, NotAdmitted, Now, OpenChanges, Origin};
pub use topic_buffer::TopicBuffer;
