// SPDX-License-Identifier: Apache-2.0
//! The formats of the schema registry: Avro, JSON Schema, Protobuf and XSD. Start at [`Schema`].
//!
//! All functions are pure, and all input is untrusted: a [`Budget`] bounds the time, memory and stack of each call.

mod avro;
mod budget;
mod error;
mod format;
mod json;
mod json_schema;
mod protobuf;
mod schema;
mod varint;
mod xsd;

pub use budget::{Budget, MAX_DEPENDENCIES, MAX_DEPTH, MAX_MESSAGES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
pub use error::Error;
pub use format::{Dependency, Direction, Format, Notation};
pub use json::Json;
pub use schema::Schema;
