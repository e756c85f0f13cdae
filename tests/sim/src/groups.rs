// SPDX-License-Identifier: Apache-2.0
//! Random histories of a consumer group (KIP-848) or a streams group (KIP-1071) on one real group coordinator.
//!
//! Members join, leave, crash, pause, revoke slowly, change their subscriptions, and commit and fetch offsets. Some are static,
//! and some use the classic protocol, so that the group migrates in both directions. Messages are lost and late. Appends fail
//! and stall, jobs are slow, and topics are created, grow and are deleted. The journal is compacted and loaded at random points.
//!
//! The members of a streams group are threads of a few processes. Its internal topics are created late and are deleted, and its
//! number of standbys changes. It changes its protocol only while it is empty.
//!
//! The simulation of clusters uses the same `member` and `checker`.
//!
//! # What the protocol does not promise
//!
//! A request about membership never arrives after its client has given it up, except for copies with an earlier epoch: a
//! coordinator cannot recognise the others. Classic members know topics only by name, so theirs are never deleted. Members with
//! different permissions use different regexes, since a group stores one result for each.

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
