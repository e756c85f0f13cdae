// SPDX-License-Identifier: Apache-2.0
//! The short form of `make check-clients-failover`, with the clients that need no further language.

use std::process::Command;

#[test]
fn clients_hardly_notice_that_a_broker_is_killed() {
    // A build without optimisation on a busy machine; the fault that this is to find costs a second.
    let arguments = ["--clients", "rust,java", "--kills", "2", "--longest", "0.9"];
    let output = Command::new(env!("CARGO_BIN_EXE_odradek-failover")).args(arguments).output().unwrap();
    let (table, progress) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{table}\n{progress}");
}
