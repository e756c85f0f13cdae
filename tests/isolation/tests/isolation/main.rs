// SPDX-License-Identifier: Apache-2.0
//! The short form of `make check-isolation`.

use std::process::Command;

#[test]
fn other_clients_are_served_during_the_worst_attacks() {
    assert!(Command::new(env!("CARGO_BIN_EXE_odradek-isolation")).arg("--short").status().unwrap().success());
}
