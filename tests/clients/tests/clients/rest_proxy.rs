// SPDX-License-Identifier: Apache-2.0
//! The REST proxy with plain requests and with real clients: `make check-rest-proxy`.

mod administration;
mod clients;
pub(crate) mod cluster;
mod consumers;
mod faults;
mod flood;
mod permissions;
mod queues;
mod reading;
mod schemas;
mod service;
mod takeover;
mod writing;
