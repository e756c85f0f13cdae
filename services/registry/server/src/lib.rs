// SPDX-License-Identifier: Apache-2.0
//! The schema registry as a service: Confluent's HTTP API around the state machines of `odradek-registry`.
//!
//! Each instance replays the topic of the schemas (`log`), and answers reads from memory (`api`). The members of a group
//! elect a leader (`election`). Only the leader writes (`writer`); the others forward their writes (`forwarding`).
//! Schemas are parsed and compared on threads of their own (`workers`). The brokers decide the `permissions`.
//!
//! Uses only Kafka's protocol. Must not depend on files, on a command line, or on Kubernetes.

mod api;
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
mod server;
mod workers;
mod writer;

pub use odradek_registry::TOPIC as DEFAULT_TOPIC;
pub use options::{DEFAULT_GROUP, Options, Peers};
pub use server::start;
