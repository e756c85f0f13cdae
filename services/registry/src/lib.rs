// SPDX-License-Identifier: Apache-2.0
//! The state machines of the schema registry, which both the server and the simulation run. The rules that they follow
//! are in `docs/protocol/schema-registry.md`.
//!
//! Start reading at these two types:
//!
//! - [`Store`] replays the topic `_schemas`, answers reads, and checks new schemas through the [`Formats`] trait.
//! - [`Leader`] turns each [`Command`] into one batch of records, and fences all earlier writers.
//!
//! This crate does no I/O, starts no tasks and reads no clock. It must not depend on HTTP, the wire protocol, or the
//! schema parsers.

mod attributes;
mod bounds;
mod config;
mod edits;
mod error;
mod formats;
mod json;
mod jumps;
mod leader;
mod planted;
mod record;
mod rules;
mod schema;
mod store;
mod subject;
mod usage;
mod versions;

pub use bounds::{MAX_BATCH_BYTES, MAX_SCHEMA_BYTES};
pub use config::{Config, ConfigUpdate, Level, Mode};
pub use edits::Tags;
pub use error::{Error, ErrorCode};
pub use formats::{Direction, Formats, Resolved, Validation};
pub use leader::{Action, Leader, Producer, WRITE_TIMEOUT_MS, WriteFailure};
pub use planted::PlantedBug;
pub use record::{Record, RecordError, TOPIC};
pub use schema::{Guid, Reference, Schema, SchemaRequest, Version};
pub use store::{Command, Prepared, Registration, Reply, Store};
pub use subject::{Deleted, Subject, VersionSelector};
