// SPDX-License-Identifier: Apache-2.0
//! Converts the description of another Kafka cluster into Odradek's resources, such as `Cluster`, `Topic`, `Group` and
//! `User`, and reports everything that could not be carried over.
//!
//! The crate does no I/O: `odradek convert` reads the input and writes the result. Start reading at `strimzi::convert`,
//! which takes files with Strimzi's resources, or at `kafka::convert`, which takes what a running cluster has reported.
//!
//! Both return a [`Conversion`]. It contains only resources that the API server and the operator accept, and never
//! contains secret values.

pub mod kafka;
mod mirror;
pub mod names;
mod report;
pub mod resource;
pub mod schema;
pub mod strimzi;
pub mod validate;
mod yaml;

pub use report::{Conversion, Finding, Severity};
