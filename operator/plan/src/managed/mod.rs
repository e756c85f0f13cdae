// SPDX-License-Identifier: Apache-2.0
//! Decisions that Topics and Groups share. Each manages one named object in Kafka, with settings and a deletion policy. Does no I/O.

pub mod deletion;
pub mod limits;
pub mod outcome;
pub mod resource;
pub mod settings;
pub mod signature;
