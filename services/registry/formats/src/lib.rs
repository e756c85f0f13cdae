// SPDX-License-Identifier: Apache-2.0
//! Parses, prints and compares the schemas of the schema registry, and decodes and encodes records with them. The
//! formats are Avro, JSON Schema, Protobuf and XSD.
//!
//! The registry's server and client use this crate, as does the REST proxy. Start reading at [`Schema`]. The capture
//! decodes records into typed columns with a [`FieldReader`].
//!
//! All functions are pure. All input is untrusted, so a [`Budget`] bounds the time, memory and stack that each call may
//! use.

mod avro;
mod budget;
mod error;
mod field_reader;
mod format;
mod json;
mod json_schema;
mod protobuf;
mod schema;
mod shape;
mod tagging;
mod varint;
mod visitor;
mod xsd;

pub use budget::{Budget, MAX_DEPENDENCIES, MAX_DEPTH, MAX_MESSAGES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
pub use error::Error;
pub use field_reader::FieldReader;
pub use format::{Dependency, Direction, Format, Notation};
pub use json::Json;
pub use schema::Schema;
pub use shape::{MAX_SHAPE_DEPTH, Shape, ShapeField, ShapeKind};
pub use tagging::{Entity, EntityTags};
pub use varint::{read_varint, write_varint};
pub use visitor::{Coverage, DAYS, Value};
