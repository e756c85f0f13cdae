// SPDX-License-Identifier: Apache-2.0
//! A broker and the download of plugins behind Tinyproxy, which is their only way to a server: no other process can
//! resolve the server's name. These tests need `tools/setup/install egress-proxy`.
use std::fs;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use aws_lc_rs::digest::SHA256;
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_harness::{BrokerBuilder, Process, TIMEOUT, TestFolder, ports, wait_until};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;

use crate::assert_has;
use crate::http_server::{read_request, response, serve};
use crate::plugins::{checksum, download};
use crate::security::run_with_config;

/// DNS has no names below `invalid` (RFC 6761).
const HOST: &str = "outside.invalid";

/// An HTTPS server with one file, and the proxy in front of it.
struct Outside {
    proxy: Process,
    proxy_address: String,
    /// The URL of the file.
    url: String,
    /// The certificate of the CA that has signed the server's certificate.
    authority: PathBuf,
    folder: TestFolder,
}

impl Outside {
    fn start(name: &str, content: Vec<u8>) -> Self {
        let (folder, ca, [port]) = (TestFolder::create().unwrap(), Ca::new("ca").unwrap(), ports::free().unwrap());
        let [authority, hosts, config, log] =
            ["ca.crt", "hosts", "tinyproxy.conf", "tinyproxy.log"].map(|name| folder.path().join(name));
        fs::write(&authority, ca.pem()).unwrap();
        fs::write(&hosts, format!("127.0.0.1 {HOST}\n")).unwrap();
        fs::write(&config, format!("Listen 127.0.0.1\nPort {port}\nTimeout 60\nBasicAuth app hunter2\n")).unwrap();
        let mut command = Command::new("tinyproxy");
        // nss_wrapper gives one process its own hosts file, without root.
        command.args(["-d", "-c"]).arg(config).env("LD_PRELOAD", "libnss_wrapper.so").env("NSS_WRAPPER_HOSTS", hosts);
        let mut proxy = Process::start("tinyproxy", command, &log).expect("run `tools/setup/install egress-proxy`");
        let proxy_address = format!("127.0.0.1:{port}");
        proxy.eventually(TIMEOUT, || Ok(TcpStream::connect(&proxy_address)?)).unwrap();
        let url = format!("https://{HOST}:{}/{name}", serve_with_tls(&ca, content));
        Self { proxy, proxy_address, url, authority, folder }
    }

    fn proxy_url(&self) -> String {
        format!("http://app:hunter2@{}", self.proxy_address)
    }
}

/// Answers every request with `content`, until the tests end. Returns the port.
fn serve_with_tls(ca: &Ca, content: Vec<u8>) -> u16 {
    let identity = ca.sign("outside", &[HOST], Validity::Always).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = Arc::new(builder.with_no_client_auth().with_single_cert(chain, key).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            let mut tls = rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::clone(&config)).unwrap(), stream);
            if let Some(request) = read_request(&mut tls) {
                assert!(!request.to_lowercase().contains("authorization"), "{request}");
                tls.write_all(&response("200 OK", &content)).and_then(|()| tls.flush()).ok();
            }
        }
    });
    port
}

#[test]
#[ignore = "needs Tinyproxy: make test-all"]
fn a_broker_fetches_oauth_keys_through_the_proxy() {
    let provider = TokenProvider::start(SigningKey::ed25519("only").unwrap()).unwrap();
    let outside = Outside::start("keys", fs::read(provider.keys_file()).unwrap());
    let [token, client, data, log] =
        ["token", "client.properties", "broker", "broker.log"].map(|name| outside.folder.path().join(name));
    let [address] = ports::free().unwrap().map(|port| format!("127.0.0.1:{port}"));
    let tokens =
        json!({"keys": outside.url, "keysCa": outside.authority, "issuer": provider.issuer, "audience": ["kafka"]});
    let sasl = json!({"mechanisms": ["OAUTHBEARER"], "oauthBearer": tokens});
    let listener = json!({"name": "tokens", "bind": address, "sasl": sasl});
    let broker = BrokerBuilder::new(data);
    broker.configure(json!({"clusterId": "tokens", "brokerId": 0, "listeners": [listener]})).unwrap();
    let start = |no_proxy: &str| {
        let mut command = broker.command("run").unwrap();
        command.env_remove("https_proxy").env_remove("no_proxy");
        command.env("HTTPS_PROXY", outside.proxy_url()).env("NO_PROXY", no_proxy);
        Process::start("odradek-broker", command, &log).unwrap()
    };

    let mut direct = start(HOST);
    wait_until("a failed fetch without the proxy", || direct.log_tail().contains("cannot fetch OAuth keys"));
    direct.kill();
    assert!(!outside.proxy.log_tail().contains("CONNECT outside"), "{}", outside.proxy.log_tail());

    fs::write(&token, provider.token("kafka").unwrap()).unwrap();
    let settings = format!(
        "bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url=file://{}",
        token.display()
    );
    fs::write(&client, settings).unwrap();
    let mut proxied = start("other.invalid,10.0.0.0/8");
    let log_in = || {
        let output = run_with_config(&client, &["topic", "list"], "");
        anyhow::ensure!(output.status.success(), "{output:?}\n{}", outside.proxy.log_tail());
        Ok(())
    };
    proxied.eventually(TIMEOUT, log_in).unwrap();
    assert!(!fs::read_to_string(&log).unwrap().contains("hunter2"));
}

#[test]
#[ignore = "needs Tinyproxy: make test-all"]
fn plugins_are_downloaded_through_the_proxy() {
    let outside = Outside::start("a.jar", b"PK".to_vec());
    let redirect = response(&format!("302 Found\r\nlocation: {}", outside.url), b"");
    let plain = serve(move |_, _| redirect.clone());
    let get = |url: &str, proxy: &str, no_proxy: &str| {
        let trusted = ("SSL_CERT_FILE", outside.authority.to_str().unwrap());
        let variables = [("HTTP_PROXY", proxy), ("HTTPS_PROXY", proxy), ("NO_PROXY", no_proxy), trusted];
        download(&json!([{"url": url, "sha256": checksum(&SHA256, b"PK")}]), &[], &variables)
    };
    // The proxy forwards the first request, and opens a tunnel for the second one.
    let files = get(&format!("http://{HOST}:{}/a.jar", plain.port()), &outside.proxy_url(), "");
    assert_eq!(files, Ok(vec!["00/a.jar 2".to_owned()]), "{}", outside.proxy.log_tail());

    let without_password = get(&outside.url, &outside.proxy_address, "").unwrap_err();
    assert_has(&without_password, &format!("through the proxy {}: ", outside.proxy_address));
    assert_has(&without_password, "authorization required");
    let direct = get(&outside.url, &outside.proxy_url(), ".invalid").unwrap_err();
    assert!(direct.contains(HOST) && !direct.contains("through the proxy"), "{direct}");
}
