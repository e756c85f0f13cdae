// SPDX-License-Identifier: Apache-2.0
//! The store and the leader on a log in memory. Faults and several instances are in `tests/sim`.

#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

mod bounds;
mod instance;
mod leader;
mod names;
mod records;
mod rules;
