// SPDX-License-Identifier: Apache-2.0
//! Tests the replication protocol under every order of events in a small cluster.
//!
//! The cluster consists of real replicas with in-memory logs, a simple controller, and a network that delays, loses and
//! reorders messages.

mod agreement;
mod bounds;
mod cluster;
mod controller;
pub(super) mod memory_log;
mod properties;
mod search;
