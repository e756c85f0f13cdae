// SPDX-License-Identifier: Apache-2.0
//! Random histories of the schema registry: the real `Store` and `Leader` of two or three instances.
//!
//! Clients register, import and delete schemas with references. Instances are killed and paused, and read late. An election
//! may not reach the old leader. Requests and responses are lost, late and repeated. The log is compacted, epochs run out,
//! and producer ids expire. `checker` lists the properties.
//!
//! The brokers are a model that never loses an appended record. A schema is a number. HTTP and forwarding are left out.

mod brokers;
mod checker;
mod clients;
mod world;

pub use world::{Profile, run};
