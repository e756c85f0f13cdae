// SPDX-License-Identifier: Apache-2.0
//! Tests of the leader with a log and a store in memory, and searches through histories of one share partition.

mod delays;
mod deliveries;
mod histories;
mod lifecycle;
mod log;
mod queue;
