// SPDX-License-Identifier: Apache-2.0
//! A workload for real brokers, and the comparison of each replica with what was acknowledged.
#![expect(dead_code, reason = "the damage sweep, which uses these modules, follows")]

mod audit;
mod client;
mod cluster;
mod files;
mod ledger;
mod reading;
mod wire;
