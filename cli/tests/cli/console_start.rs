// SPDX-License-Identifier: Apache-2.0
//! Tests of how the console starts: in `odradek dev`, and as `odradek console`.
use std::io::Write as _;
use std::net::TcpListener;
use std::process::Stdio;

use crate::http::Console;
use crate::process::{Dev, error_line, run};

const JSON: &str = "Content-Type: application/json";

#[test]
fn the_console_of_dev_changes_and_shows_the_cluster_with_each_security_protocol() {
    let sasl = ["--security-protocol", "SASL_SSL"];
    for arguments in [&[][..], &sasl, &["--security-protocol", "SSL", "--client-certificate"]] {
        let dev = Dev::start(arguments);
        let console = Console::of(&dev);
        let created = console.send("POST /api/v1/changes/create-topic", &[JSON], r#"{"name": "orders"}"#);
        assert!((200..300).contains(&created.status), "{arguments:?}: {created:?}");
        assert!(console.send("GET /topics", &[], "").body.contains("href=\"/topics/orders\""), "{arguments:?}");
        assert_eq!(dev.stop(), Some(0));
    }
}

#[test]
fn a_secret_password_also_protects_the_console_of_dev() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"precious").unwrap();
    let dev = Dev::start(&["--security-protocol", "SASL_SSL", "--password-file", file.path().to_str().unwrap()]);
    assert_eq!(Console::of(&dev).send("GET /api/v1/topics", &[], "").status, 401);
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn the_console_of_dev_can_be_turned_off_and_a_chosen_port_must_be_free() {
    for arguments in [&["--no-console"][..], &["--exec", "--", "true"]] {
        let dev = Dev::start(arguments);
        assert!(dev.ready["console"].is_null(), "{arguments:?}");
        dev.stop();
    }
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let error = error_line(&run(&["dev", "--listen", "127.0.0.1:0", "--console-port", &port]));
    assert!(error.contains(&port) && error.contains("--console-port"), "{error}");
}

#[test]
fn the_command_starts_without_its_cluster_but_not_for_other_machines_without_a_login() {
    let refused = run(&["console", "--listen", "0.0.0.0:0"]);
    assert!(refused.status.code() == Some(2) && error_line(&refused).contains("--allow-anonymous"));

    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"bootstrap.servers=127.0.0.1:1\n").unwrap();
    let console = Console::start(file.path(), &[], Stdio::null());
    assert_eq!(console.send("GET /livez", &[], "").status, 200);
    let page = console.send("GET /", &[], "").body;
    assert!(page.contains("reach broker 127.0.0.1:1"), "{page}");
}
