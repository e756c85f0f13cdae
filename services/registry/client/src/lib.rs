// SPDX-License-Identifier: Apache-2.0
//! A client for any schema registry that implements Confluent's API. The console, the REST proxy and the `odradek`
//! command use it.
//!
//! Start reading at [`Registry`], which sends the HTTP requests about subjects. [`TopicDecoder`] and [`Encoder`] decode
//! and encode records, and [`Snapshot`] is used to copy a whole registry.
//!
//! Responses, schemas and records are all untrusted. This crate must not depend on a command line, on files, or on the
//! internals of Odradek's own registry.

mod cache;
mod connection;
mod contexts;
mod decoder;
mod encoder;
mod error;
mod framing;
mod import;
mod loader;
mod reasons;
mod resolver;
mod settings;
mod subjects;

pub use connection::{Login, MAX_RESPONSE_BYTES, Registry};
pub use decoder::TopicDecoder;
pub use encoder::{Encoder, SchemaChoice};
pub use error::Error;
pub use framing::{Frame, subject_of};
pub use import::{ImportReport, Snapshot};
pub use loader::Loader;
pub use reasons::{Reasons, explain_refusal};
pub use resolver::{ResolvedSchema, Resolver, SchemaSource, Selector, SubjectName};
pub use settings::Setting;
pub use subjects::{Compatibility, Definition, Reference, SubjectDescription, SubjectSummary, SubjectVersion};
