// SPDX-License-Identifier: Apache-2.0
//! The schema registry as a service: it serves Confluent's HTTP API, and does the network I/O for the state machines of
//! `odradek-registry`.
//!
//! The `odradek` command runs an instance by calling `start`, which is the place to start reading.
//!
//! Each instance replays the topic that stores the schemas (`log`), and answers reads from memory (`api`). The
//! instances join a group to elect a leader (`election`). Only the leader writes to the topic (`writer`), and the other
//! instances forward their writes to it (`forwarding`). Schemas are parsed and compared on dedicated threads
//! (`workers`). The brokers decide what each caller may do (`permissions`), and the leader logs who has changed
//! what (`audit`).
//!
//! This crate reaches the brokers only through Kafka's protocol. It must not depend on files, on a command line, or on
//! Kubernetes.

mod api;
mod audit;
mod brokers;
mod call;
mod election;
mod error;
mod formats;
mod forwarding;
mod instance;
mod log;
mod metrics;
mod options;
mod permissions;
mod query;
mod server;
mod workers;
mod writer;

pub use odradek_registry::TOPIC as DEFAULT_TOPIC;
pub use options::{AuditOutput, DEFAULT_GROUP, Options, Peers};
pub use server::start;
