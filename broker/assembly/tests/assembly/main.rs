// SPDX-License-Identifier: Apache-2.0
//! Tests of whole brokers in this process. One binary, since each one links the whole broker.
#![allow(clippy::disallowed_methods, reason = "a test gets the panic of a task from its handle")]
mod authentication;
mod blocked_writes;
mod cluster;
mod compaction;
mod cordoning;
mod damaged_metadata;
mod discovery;
mod fetch_limits;
mod groups;
mod hostile;
mod losses;
mod metrics;
mod mirrors;
mod moved_replicas;
mod new_topics;
mod panics;
mod placement;
mod refusals;
mod repair;
mod resources;
mod serving;
mod settings;
mod share_state;
mod support;
mod tiered_storage;
