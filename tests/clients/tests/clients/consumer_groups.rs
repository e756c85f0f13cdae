// SPDX-License-Identifier: Apache-2.0
//! Consumer groups (KIP-848) with unchanged clients. `make check-groups` runs the long forms.
//!
//! To diagnose a failure: `ODRADEK_CHECK_KEEP=1` keeps the events of each member and the logs of the brokers, and
//! `ODRADEK_CHECK_AGAINST=kafka` shows whether a check expects too much.

mod assignments;
mod events;
pub(crate) mod group;
mod load;
mod migration;
mod random_faults;
mod upgrade;
