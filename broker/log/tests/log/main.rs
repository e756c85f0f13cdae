// SPDX-License-Identifier: Apache-2.0
//! Tests of a log through its public interface, mostly on the simulated disk.

mod behaviour;
mod cleaner;
mod corrupt_offsets;
mod crash;
mod damage;
mod gaps;
mod harness;
mod many_logs;
mod model;
mod newest_record;
mod open_files;
mod power_loss;
mod producers;
mod readers;
mod repair;
mod small_segments;
mod tiered;
mod transactions;
