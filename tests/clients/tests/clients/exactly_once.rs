// SPDX-License-Identifier: Apache-2.0
//! Unchanged programs that use transactions, against the cluster under test, while clients and brokers are killed.
//! `ODRADEK_CHECK_AGAINST=kafka` shows that the same checks pass with Apache Kafka.

pub(crate) mod copied_topic;
mod copiers;
pub(crate) mod frameworks;
mod ledger;
mod streams;
pub(crate) mod topic;
mod transfers;
mod unstable_offsets;
pub(crate) mod upgrade;
