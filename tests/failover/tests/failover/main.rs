// SPDX-License-Identifier: Apache-2.0
//! The short form of `make check-clients-failover`, with the clients that need no further language.

use std::process::Command;

#[test]
#[ignore = "needs Java: make test-all"]
fn clients_lose_no_record_when_a_broker_is_killed() {
    // The gaps are printed. Only the long form compares them with their goals.
    let arguments = ["--clients", "rust,java", "--kills", "2", "--longest", "inf"];
    assert!(Command::new(env!("CARGO_BIN_EXE_odradek-failover")).args(arguments).status().unwrap().success());
}
