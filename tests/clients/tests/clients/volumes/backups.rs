// SPDX-License-Identifier: Apache-2.0
//! Real brokers are restored from intact and damaged buckets, and compared with the ledger of the cluster that wrote the
//! backup. `docs/design/testing-storage.md` describes the checks.

mod bad_input;
mod clusters;
mod damage;
mod fixture;
mod losses;
mod scenarios;
mod store;
mod sweep;
mod upgrade;
