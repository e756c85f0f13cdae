// SPDX-License-Identifier: Apache-2.0
//! Tests of how the console starts: in `odradek dev`, and as `odradek console`.
use std::fs::File;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::process::Stdio;

use bytes::Bytes;
use odradek_client::Tls;
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::{TIMEOUT, ports, wait_until};
use odradek_http::{HttpClient, Request};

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

#[test]
fn the_command_serves_tls_with_the_last_usable_certificate_and_has_metrics() {
    let folder = tempfile::tempdir().unwrap();
    let [config, log] = ["client.properties", "log"].map(|name| folder.path().join(name));
    std::fs::write(&config, "bootstrap.servers=127.0.0.1:1\n").unwrap();
    let [old, new] = ["old", "new"].map(|name| Ca::new(name).unwrap());
    let [first, second] = [&old, &new].map(|ca| ca.sign("console", &["127.0.0.1"], Validity::Always).unwrap());
    let (certificate, key) = first.write(folder.path(), "tls").unwrap();
    let metrics = SocketAddr::from(([127, 0, 0, 1], ports::free::<1>().unwrap()[0]));
    let arguments = [
        format!("--tls-cert-file={}", certificate.display()),
        format!("--tls-key-file={}", key.display()),
        format!("--metrics-listen={metrics}"),
    ];
    let console =
        Console::start(&config, &arguments.each_ref().map(String::as_str), File::create(&log).unwrap().into());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let is_trusted = |ca: &Ca| {
        let (origin, tls) = (format!("https://{}", console.address), Tls::from_pem(ca.pem().as_bytes()).unwrap());
        let request = Request::get(format!("{origin}/api/v1/openapi.json")).header("origin", origin).body(Bytes::new());
        let client = HttpClient::direct(Some(tls.client_config()), TIMEOUT);
        runtime.block_on(client.send(request.unwrap(), 1 << 20)).is_ok_and(|response| response.status() == 200)
    };

    std::fs::write(certificate, second.certificate).unwrap();
    wait_until("the wrong key is logged", || std::fs::read_to_string(&log).unwrap().contains("keeping the old one"));
    assert_eq!([&old, &new].map(is_trusted), [true, false]);
    std::fs::write(key, second.key).unwrap();
    wait_until("the new certificate is served", || is_trusted(&new));

    let text = odradek_harness::http::get(metrics, "/metrics").unwrap().body;
    let line = r#"odradek_console_http_requests_total{method="GET",route="/api/v1/openapi.json",code="200"} 2"#;
    assert!(text.contains(line), "{text}");
}

#[test]
fn the_provider_is_trusted_only_with_the_authority_in_the_ca_file() {
    let folder = tempfile::tempdir().unwrap();
    let [config, ca_file] = ["client.properties", "ca.crt"].map(|name| folder.path().join(name));
    std::fs::write(&config, "bootstrap.servers=127.0.0.1:1\n").unwrap();
    let [own, other] = ["own", "other"].map(|name| Ca::new(name).unwrap());
    let identity = own.sign("provider", &["127.0.0.1"], Validity::Always).unwrap();
    let (certificate, key) = identity.write(folder.path(), "tls").unwrap();
    // Any server with TLS will do, since its status shows that the handshake has succeeded.
    let arguments = ["--tls-cert-file", certificate.to_str().unwrap(), "--tls-key-file", key.to_str().unwrap()];
    let provider = Console::start(&config, &arguments, Stdio::null());
    let issuer = format!("https://{}", provider.address);
    let is_trusted = |ca: &Ca| {
        std::fs::write(&ca_file, ca.pem()).unwrap();
        let arguments = ["--oidc-issuer", &issuer, "--oidc-client-id=app", "--oidc-ca-file", ca_file.to_str().unwrap()];
        let console = Console::start(&config, &arguments, Stdio::null());
        console.get("/login/oidc", crate::http::NOTHING).body.contains("responded with 404")
    };
    assert_eq!([&own, &other].map(is_trusted), [true, false]);
}
