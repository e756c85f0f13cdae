// SPDX-License-Identifier: Apache-2.0
//! Random histories of the schema registry, with the real `Store` and `Leader` of two or three instances.
//!
//! Clients register, import and delete schemas with references. Instances are killed and paused, and fall behind in
//! reading the log. The old leader may not learn of an election. Requests and responses are lost, delayed and
//! duplicated. The log is compacted, producer epochs run out, and producer ids expire. `checker` lists the properties
//! that must hold.
//!
//! The brokers are replaced by a model that never loses an appended record, and a schema is just a number. HTTP and
//! forwarding are not simulated.

mod brokers;
mod checker;
mod clients;
mod world;

pub use world::{Profile, run};
