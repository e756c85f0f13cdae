// SPDX-License-Identifier: Apache-2.0
//! A seeded model of balancing by load. Simulated brokers report their traffic to the real planner, and an independent oracle
//! checks each move. `make check-balancing` runs the long tests, and `ODRADEK_BALANCE_SEEDS=3,20..30` chooses their seeds.

#![allow(clippy::print_stdout)]

mod cluster;
mod faults;
mod goals;
mod oracle;
mod reports;
mod round_speed;
mod run;
mod scenarios;
mod seeds;
mod speed;
mod traffic;
mod volumes;
