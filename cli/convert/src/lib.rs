// SPDX-License-Identifier: Apache-2.0
//! Converts the description of another Kafka cluster into the resources `Cluster`, `Topic`, `Group` and `User`, and reports all
//! that these lack. Does no I/O.
//!
//! A [`Conversion`] has only resources that the API server and the operator accept, and no secret values.

pub mod kafka;
pub mod names;
mod report;
pub mod resource;
pub mod schema;
pub mod strimzi;
pub mod validate;
mod yaml;

pub use report::{Conversion, Finding, Severity};
