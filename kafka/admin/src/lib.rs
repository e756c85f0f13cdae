// SPDX-License-Identifier: Apache-2.0
//! The operations of the command line and the console: one function for each, with a serialisable result.
//!
//! Each operation gets a [`Client`](odradek_client::Client), and has the permissions of its account. Requests for changes are
//! checked here, and give the [`Command`] that makes the same change. Scripts compare the JSON of the command line, so
//! the fields of a result keep their names and their order.
//!
//! Uses only Kafka's protocol. Must not print, and must not depend on HTTP, files or a command-line parser.

pub mod access;
pub mod acl;
mod byte_size;
mod command;
mod duration;
mod error;
pub mod group;
mod invisible;
pub mod overview;
pub mod position;
pub mod quota;
pub mod reassignment;
pub mod records;
pub mod redrive;
pub mod reset;
pub mod retention;
pub mod rights;
pub mod settings;
pub mod topic;
pub mod transaction;
pub mod trim;
pub mod user;

pub use byte_size::format_bytes;
pub use command::Command;
pub use duration::format_duration;
pub use error::{Error, explain, topic_name};
pub use invisible::is_invisible;
