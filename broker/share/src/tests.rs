// SPDX-License-Identifier: Apache-2.0
//! Tests of the share leader against an in-memory log and state store, and searches through the possible histories of
//! one share partition.

mod accounts;
mod delays;
mod deliveries;
mod gaps;
mod histories;
mod lifecycle;
mod log;
mod queue;
mod tiered;
