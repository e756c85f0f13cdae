// SPDX-License-Identifier: Apache-2.0
//! Authentication, authorization and quotas for Kafka clients: principals, access control lists and SASL.
//!
//! The crate consists of state machines and pure functions. It does no I/O and does not depend on protocol messages.
//! The broker uses it to check its clients, and the client, the operator and the services use parts of it too. Start
//! reading at `acl.rs`, `sasl.rs` or `quota.rs`.

pub mod acl;
mod certificate;
mod cidr;
pub mod jks;
pub mod mirror_request;
pub mod planted;
pub mod principal_mapping;
pub mod quota;
pub mod sasl;
pub mod service_account;
pub mod source_credentials;

pub use certificate::normalized::NormalizedCertificate;
pub use certificate::{Certificate, InvalidCertificate};
pub use cidr::parse_cidr;
