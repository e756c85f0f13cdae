// SPDX-License-Identifier: Apache-2.0
//! Authentication and authorization of clients, and their quotas: principals, access control lists, SASL. State
//! machines and pure functions; no I/O, no protocol messages.

pub mod acl;
mod certificate;
pub mod jks;
pub mod principal_mapping;
pub mod quota;
pub mod sasl;

pub use certificate::normalized::NormalizedCertificate;
pub use certificate::{Certificate, InvalidCertificate};
