// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Connector`: owner -> settings -> requests -> status. Does no I/O.

pub mod owner;
pub mod redaction;
pub mod requests;
pub mod settings;
pub mod status;
pub mod workers;
