// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Topic`: validate -> plan -> status. Does no I/O; only [`reconcile`] calls the brokers, through
//! [`crate::kafka::Kafka`].

pub mod limits;
pub mod plan;
pub mod reconcile;
pub mod status;
mod takeover;
pub mod validate;
