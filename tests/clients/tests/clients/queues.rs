// SPDX-License-Identifier: Apache-2.0
//! Share groups (KIP-932) with unchanged clients. `make check-queues` runs the long forms.
//!
//! To diagnose a failure: `ODRADEK_CHECK_KEEP=1` keeps the events of each worker and the logs of the brokers, and
//! `ODRADEK_CHECK_AGAINST=kafka` shows whether `faults` expects too much.

mod faults;
mod jobs;
mod locks;
mod queue;
mod scenarios;
mod upgrade;
mod workers;
