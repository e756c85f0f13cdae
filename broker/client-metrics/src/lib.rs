// SPDX-License-Identifier: Apache-2.0
//! The metrics that clients push to a broker (KIP-714): which ones it asks for, what it accepts, and what it forwards.
//!
//! The modules follow the way of a push:
//!
//! - `subscription` parses what administrators subscribe to, and makes the [`Selection`] for a client.
//! - `session` checks that a client keeps to its interval.
//! - `report` reads the valid points of an untrusted payload into a [`Report`], with the reader in `protobuf`.
//! - `limits` gives each account an allowance of the rate, of the series, and of the queue to the collector.
//! - `otlp` writes a report for the collector, with the identity of its sender.
//!
//! The part `clients` of `odradek-server` calls them. This crate must not depend on the wire protocol, sockets or clocks.

mod limits;
mod otlp;
mod protobuf;
mod report;
mod session;
mod subscription;

pub use limits::{ExportBatch, ExportQueue, RateLimit, SeriesLimit};
pub use otlp::Sender;
pub use protobuf::MalformedPayload;
pub use report::Report;
pub use session::{Session, TelemetryError};
pub use subscription::{
    ClientAttributes, SUBSCRIPTION_SETTINGS, Selection, Subscription, SubscriptionError, SubscriptionSetting,
};
