// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Connect`: validate -> revision -> rollout -> status. Does no I/O.

pub mod account;
pub mod build;
pub mod certificates;
pub mod config;
mod diagnosis;
pub mod listener_change;
pub mod pause;
mod pod;
pub mod revision;
pub mod rollout;
pub mod status;
pub mod topics;
pub mod validate;
