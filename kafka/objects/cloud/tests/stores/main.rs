// SPDX-License-Identifier: Apache-2.0
//! The tests of object stores. The contract test of all adapters is here, since only this crate can use them all.
#![allow(clippy::unwrap_used, reason = "any error fails the test")]

mod contract;
mod differences;
mod responses;
mod scripted_server;
mod servers;
mod slow_link;
