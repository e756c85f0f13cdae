// SPDX-License-Identifier: Apache-2.0
//! Tiered storage (KIP-405) with unchanged clients.
//!
//! To diagnose a failure: `ODRADEK_CHECK_KEEP=1` keeps the bucket, the volumes and all logs, and
//! `ODRADEK_CHECK_LOG_LEVEL=info` logs more.

mod faults;
mod readers;
mod upgrade;
