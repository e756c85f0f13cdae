// SPDX-License-Identifier: Apache-2.0
//! The administrative operations behind the command line and the console. Each operation is one function that sends
//! requests to a cluster and returns a serialisable result.
//!
//! An operation takes a [`Client`](odradek_client::Client), and runs with the permissions of that client's account. A
//! request to change something is validated here, and can produce the [`Command`] that would make the same change from
//! a shell. Scripts compare the JSON output of the command line, so the fields of a result must keep their names and
//! their order. Start reading at `topic.rs` for typical operations, or `overview.rs` for the state of a whole cluster.
//!
//! The crate uses only Kafka's protocol. It must not print, and must not depend on HTTP, files or a command-line
//! parser.

pub mod access;
pub mod acl;
pub mod audit;
pub mod backup;
pub mod broker;
mod byte_size;
pub mod cluster;
mod command;
mod decimal_number;
pub mod deleted_topic;
mod duration;
pub mod election;
mod error;
pub mod group;
mod invisible;
pub mod json_scanner;
mod letter_marks;
pub mod log_level;
pub mod mirror;
pub mod overview;
mod partition;
pub mod position;
mod propagation;
pub mod queue;
pub mod quota;
pub mod reassignment;
pub mod records;
pub mod recoverability;
pub mod redrive;
pub mod reset;
pub mod restored_groups;
pub mod retention;
pub mod rights;
mod setting_units;
pub mod settings;
pub mod subscription;
pub mod table_report;
pub mod tiered_storage;
pub mod topic;
pub mod transaction;
pub mod trim;
pub mod user;

pub use byte_size::{format_bytes, parse_byte_rate, parse_bytes};
pub use command::Command;
pub use duration::{format_duration, parse_duration};
pub use error::{Error, explain, topic_name};
pub use invisible::is_invisible;
pub use partition::parse_partition;
pub use setting_units::{plain_value, plain_values};
