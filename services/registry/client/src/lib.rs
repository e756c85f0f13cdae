// SPDX-License-Identifier: Apache-2.0
//! A client for any schema registry with Confluent's API: subjects ([`Registry`]), records ([`TopicDecoder`],
//! [`Encoder`]), and the copy of a whole registry ([`Snapshot`]).
//!
//! Responses, schemas and records are untrusted. Must not depend on a command line, on files, or on how our registry works.

mod cache;
mod connection;
mod decoder;
mod encoder;
mod error;
mod framing;
mod import;
mod loader;
mod resolver;
mod subjects;

pub use connection::{Login, MAX_RESPONSE_BYTES, Registry};
pub use decoder::TopicDecoder;
pub use encoder::{Encoder, SchemaChoice};
pub use error::Error;
pub use framing::subject_of;
pub use import::{ImportReport, Snapshot};
pub use loader::Loader;
pub use resolver::{ResolvedSchema, Resolver, SchemaSource, Selector, SubjectName};
pub use subjects::{Compatibility, Definition, Reference, SubjectDescription, SubjectSummary, SubjectVersion};
