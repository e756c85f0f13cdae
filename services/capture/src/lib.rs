// SPDX-License-Identifier: Apache-2.0
//! The capture: a client of a cluster that writes each committed record of a topic exactly once to an Iceberg table or
//! to plain files. `docs/protocol/tables.md` states the rules.
//!
//! Start reading at [`Writer`], which keeps one table up to date. It reaches the world only through ports: a [`Source`] of
//! records, a [`SchemaLookup`], an object store, a catalog, and an [`Environment`] with time and random numbers. It spawns
//! no tasks, so a simulation can run it. [`Capture`] connects the writers of all tables to the real adapters, and serves
//! their status and metrics.
//!
//! This crate must not depend on a command line, on a broker, or on the adapter of a store.

mod buffers;
mod decoder;
mod divergence;
mod errors;
mod kafka_source;
mod memory;
mod metrics;
mod options;
mod planted;
mod ports;
mod probe;
mod read_quota;
mod registry_lookup;
mod reporter;
mod resume;
mod scan;
mod service;
mod session;
mod sink;
mod status;
mod system;
mod writer;

pub use memory::Memory;
pub use odradek_capture_iceberg::{
    BoxFuture, Catalog, Environment, Error, ErrorKind, Maintenance, Mode, Position, RestConfig, Storage, TokenSource,
    topic_directory,
};
pub use options::{
    BadRecordPolicy, Destination, FileFormat, Limits, Restart, RestartFrom, Resume, TableOptions, ValueFormat,
};
pub use planted::PlantedBug;
pub use ports::{Cursor, Fetch, Lookup, PartitionRead, Ports, SchemaLookup, Source, Topic};
pub use service::{Capture, Options, Output, Supervision};
pub use status::{Progress, State, Status, TableStatus};
pub use writer::Writer;
