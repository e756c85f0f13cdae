// SPDX-License-Identifier: Apache-2.0
//! The short form of `make check-isolation`.

use std::process::Command;

#[test]
fn other_clients_do_not_notice_the_worst_attacks() {
    let output = Command::new(env!("CARGO_BIN_EXE_odradek-isolation")).arg("--short").output().unwrap();
    let (table, progress) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{table}\n{progress}");
}
