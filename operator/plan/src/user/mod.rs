// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `User`: validate -> credential -> plan -> Secret and status. Does no I/O.
//!
//! For a User with a password, the name of the resource is also the user name in Kafka. A resource name contains
//! neither capital letters nor `=`, so it cannot collide with `ANONYMOUS` or with the subject of a certificate.

pub mod acls;
pub mod certificate;
pub mod client_files;
pub mod credential;
pub mod holder;
pub mod key_store;
pub mod known_users;
pub mod limits;
pub mod listener_choice;
pub mod plan;
pub mod reconcile;
pub mod revocations;
pub mod secret;
pub mod service_account;
pub mod status;
pub mod validate;
