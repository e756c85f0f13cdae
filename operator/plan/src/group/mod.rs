// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Group`: validate -> change -> status. Does no I/O; only [`reconcile`] and its step `queue` call the
//! brokers, through [`crate::kafka::Kafka`].

mod queue;
pub mod reconcile;
pub mod status;
pub mod validate;
