// SPDX-License-Identifier: Apache-2.0
//! `odradek client list`, and the same list in the console. `tests/browser/clients.js` has the figures of real clients.
use crate::http::{Console, NOTHING};
use crate::process::Dev;

#[test]
fn the_command_and_the_console_find_their_own_connections() {
    let dev = Dev::start(&[]);
    let list = dev.json(&["client", "list", "ODRADEK"]);
    assert_eq!(list["clients"][0]["account"], "User:ANONYMOUS", "{list}");
    assert_eq!(list["libraries"][0]["name"], "odradek", "{list}");
    let none = dev.ok(&["client", "list", "no-such-client"]);
    assert!(!none.contains("User:") && none.contains("client.metrics.enable"), "{none}");
    for path in ["/clients?slowest=true", "/api/v1/clients?q=odradek"] {
        let body = Console::of(&dev).get(path, NOTHING).body;
        assert!(body.contains("User:ANONYMOUS"), "{body}");
    }
}
