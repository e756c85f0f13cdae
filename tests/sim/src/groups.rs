// SPDX-License-Identifier: Apache-2.0
//! Random histories of a consumer group (KIP-848) or a streams group (KIP-1071) on one real group coordinator.
//!
//! Members join, leave, crash, pause, revoke partitions slowly, change their subscriptions, and commit and fetch
//! offsets. Some members are static, and some use the classic protocol, so that the group migrates in both directions.
//! Messages are lost or delayed. Appends fail and stall, jobs are slow, and topics are created, grow and are deleted.
//! The coordinator's log is compacted and reloaded at random points.
//!
//! The members of a streams group are threads in a few processes. The group's internal topics are created late and are
//! deleted, and its number of standby replicas changes. A streams group changes its protocol only while it is empty.
//!
//! The simulation of clusters uses the same `member` and `checker`.
//!
//! # What the protocol does not promise
//!
//! The simulation avoids three situations that the protocol cannot handle:
//!
//! - A membership request never arrives after its client has abandoned it, because a coordinator could not recognise it
//!   as stale. The exception is a copy with an earlier epoch, which the coordinator can recognise.
//! - The topics of classic members are never deleted, because these members know topics only by name.
//! - Members with different permissions use different regexes, because a group stores only one result per regex.

mod application;
mod checker;
mod consumer_protocol;
mod member;
mod run;
mod subscription;
mod topics;

pub use application::Application;
pub(crate) use checker::Checker;
pub(crate) use member::{GROUP, Member, MemberEvent, POLL_MS, REQUEST_TIMEOUT_MS, is_ambiguous_when_late, settings};
pub use run::{Profile, run};
pub(crate) use topics::STANDBY_REPLICAS;
pub use topics::Topics;
