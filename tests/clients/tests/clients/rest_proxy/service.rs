// SPDX-License-Identifier: Apache-2.0
//! What all operations share: errors, origins, logins, limits, forwarding and the stop.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;

use anyhow::{Result, ensure};
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, TIMEOUT, eventually, http};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek, read_partition};

const NO_BROKER: &str = "--bootstrap-server=127.0.0.1:1";
const WRITE: &str = "POST /api/v1/topics/orders/records";
const ACKNOWLEDGE: &str = "POST /api/v1/queues/mailers/acknowledge";
const FORWARDED: &str = "odradek_rest_proxy_forwarded_requests_total";
const MAX_BODY_BYTES: usize = 8 << 20;

/// Alice and Mallory may write to `orders`.
fn start_secured() -> Result<SecuredCluster> {
    let cluster = SecuredCluster::start(&["alice", "mallory"])?;
    odradek(&cluster.open, "topic create orders --partitions 1", "")?;
    cluster.allow("*", "write --topic orders")?;
    Ok(cluster)
}

fn wait_for_status(api: &ProxyApi, request: &str, status: u16) -> Result<()> {
    eventually(TIMEOUT, || {
        let response = api.send(request, "1")?;
        ensure!(response.status == status, "{request}: {} {}", response.status, response.body);
        Ok(())
    })
}

fn wait_for_bodies(proxy: &ProxyProcess, bytes: usize) -> Result<()> {
    eventually(TIMEOUT, || {
        let used = proxy.metric("odradek_rest_proxy_limit_used{limit=\"bodies\"}")? as usize;
        ensure!(used == bytes, "bodies count with {used} bytes");
        Ok(())
    })
}

/// The body of [`ACKNOWLEDGE`] for a job that this replica has never delivered.
fn forged_receipt(replica: &str) -> String {
    json!({"accept": [format!("{replica}.1.0.0.1")]}).to_string()
}

#[test]
fn errors_have_the_shape_of_their_api_and_tell_whether_to_retry() -> Result<()> {
    let proxy = ProxyProcess::start(&[NO_BROKER])?;
    for (request, status, media_type, field, code) in [
        ("GET /nothing", 404, "application/vnd.kafka.v2+json", "error_code", 404),
        ("GET /topics/%ff", 400, "application/vnd.kafka.v2+json", "error_code", 400),
        ("GET /topics/", 503, "application/vnd.kafka.v2+json", "error_code", 50302),
        ("PUT /kafka/v3/clusters", 405, "application/json", "error_code", 405),
        ("GET /api/v1/nothing", 404, "application/problem+json", "status", 404),
    ] {
        let response = proxy.api.send(request, "")?;
        assert_eq!((response.status, response.header("content-type")), (status, Some(media_type)), "{request}");
        assert_eq!(response.json()[field], code, "{request}");
        assert_eq!(response.header("retry-after").is_some(), status == 503, "{request}");
        assert_eq!(response.header("allow").is_some(), status == 405, "{request}");
    }
    let mut connection = proxy.api.connect()?;
    connection.write_request("HEAD /consumers/billing/instances/one/records", b"")?;
    assert_eq!(connection.read_head()?.status, 405);
    Ok(())
}

/// Whether each object with fields in this part of the OpenAPI document rejects other fields.
fn is_closed(document: &Value, part: &Value) -> bool {
    if let Some(reference) = part["$ref"].as_str() {
        return document.pointer(&reference[1..]).is_some_and(|target| is_closed(document, target));
    }
    match part {
        Value::Array(items) => items.iter().all(|item| is_closed(document, item)),
        Value::Object(members) => {
            (part["properties"].is_null() || part["additionalProperties"] == false)
                && members.values().all(|member| is_closed(document, member))
        }
        _ => true,
    }
}

#[test]
fn every_operation_rejects_the_parameters_and_fields_that_it_would_ignore() -> Result<()> {
    let proxy = ProxyProcess::start(&[NO_BROKER])?;
    let document = proxy.api.get("/openapi.json")?;
    for (path, operations) in document["paths"].as_object().unwrap() {
        let name = if path.starts_with("/api/") { "valueschema" } else { "includeAuthorizedOperations" };
        for (method, operation) in operations.as_object().unwrap() {
            let request = format!("{} {}?{name}=true", method.to_uppercase(), path.replace(['{', '}'], ""));
            let response = proxy.api.send(&request, "")?;
            assert!(response.status == 400 && response.body.contains(name), "{request}: {}", response.body);
            assert!(is_closed(&document, &operation["requestBody"]), "{request} needs deny_unknown_fields");
        }
    }
    assert_eq!(proxy.api.call("POST /consumers/g", &json!({"max.poll.records": 1}))?.0, 422);
    assert_eq!(proxy.api.send("GET /topics?apikey=1", "")?.status, 503, "v2 ignores the parameters of gateways");
    Ok(())
}

#[test]
fn only_the_pages_of_listed_origins_are_served() -> Result<()> {
    let proxy = ProxyProcess::start(&[NO_BROKER, "--cors-origin=https://shop.test"])?;
    for header in ["Origin: https://evil.test", "Origin: null", "Host: evil.test", "Sec-Fetch-Site: cross-site"] {
        for request in [WRITE, "GET /topics", "OPTIONS /topics"] {
            let response = proxy.api.with_header(header).send(request, "")?;
            assert_eq!((response.status, response.header("access-control-allow-origin")), (403, None), "{header}");
        }
    }
    let page = proxy.api.with_header("Origin: https://shop.test").with_header("Sec-Fetch-Site: cross-site");
    let error = page.send("GET /nothing", "")?;
    assert_eq!((error.status, error.header("access-control-allow-origin")), (404, Some("https://shop.test")));
    let asking = page.with_header("Access-Control-Request-Method: POST");
    let preflight = asking.with_header("Access-Control-Request-Headers: ce-id").send("OPTIONS /topics/a", "")?;
    assert_eq!((preflight.status, preflight.header("access-control-allow-headers")), (204, Some("ce-id")));
    Ok(())
}

#[test]
fn wrong_passwords_count_only_for_their_sender_and_many_connections_log_in_once() -> Result<()> {
    let cluster = start_secured()?;
    let proxy = cluster.start_proxy(&["--trusted-proxy=127.0.0.0/8"])?;
    let challenge = proxy.api.send("GET /topics", "")?;
    assert!(challenge.json()["error_code"] == 40101 && challenge.header("www-authenticate").is_some());
    assert_eq!(proxy.api.with_header("Accept-Language: en").send(WRITE, "")?.header("www-authenticate"), None);
    let send_many = |addresses: &str, password: &str| -> Result<Vec<u16>> {
        let api = proxy.api.with_header(&format!("X-Forwarded-For: {addresses}")).with_password("alice", password);
        let mut connections = (0..12).map(|_| api.connect()).collect::<Result<Vec<_>>>()?;
        connections.iter_mut().try_for_each(|connection| connection.write_request(WRITE, b"1"))?;
        connections.iter_mut().map(|connection| Ok(connection.read_response()?.status)).collect()
    };
    let refused = send_many("10.0.0.1, 10.0.0.66", "wrong")?;
    assert!(refused.contains(&401) && refused.contains(&429), "{refused:?}");
    assert_eq!(send_many("10.0.0.1", PASSWORD)?, [200; 12]);
    eventually(TIMEOUT, || {
        let log = std::fs::read_to_string(proxy.process.log())?;
        ensure!(log.matches("caller logged in").count() == 1, "{log}");
        Ok(())
    })
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn the_session_of_a_deleted_user_ends_also_if_no_broker_closes_a_connection() -> Result<()> {
    let cluster = start_secured()?;
    let proxy = cluster.start_proxy(&[])?;
    let api = proxy.api.with_password("mallory", PASSWORD);
    // This request reaches no broker.
    wait_for_status(&api, "GET /nothing", 404)?;
    odradek(&cluster.open, "user delete mallory --yes", "")?;
    wait_for_status(&api, "GET /nothing", 401)
}

#[test]
fn instances_queues_and_streams_need_their_permission_before_they_count() -> Result<()> {
    let cluster = SecuredCluster::start(&["alice"])?;
    cluster.allow("alice", "describe --group g")?;
    cluster.allow("alice", "describe --topic t")?;
    let proxy = cluster.start_proxy(&[])?;
    let alice = proxy.api.with_password("alice", PASSWORD);
    let open_stream = || {
        let mut stream = alice.connect()?;
        stream.write_head("POST /v3/clusters/rest-proxy/topics/t/records", "Transfer-Encoding: chunked")?;
        anyhow::Ok(stream.read_head()?.status)
    };
    assert_eq!(alice.call("POST /consumers/g", &json!({}))?.0, 403);
    assert_eq!(alice.call("POST /api/v1/queues/g/receive", &json!({"topic": "t", "waitMs": 0}))?.0, 403);
    assert_eq!(open_stream()?, 403);
    // Neither the group nor the topic exists.
    cluster.allow("alice", "read --group g")?;
    cluster.allow("alice", "write --topic t")?;
    assert_eq!(alice.call("POST /consumers/g", &json!({}))?.0, 200);
    assert_eq!(open_stream()?, 200);
    Ok(())
}

#[test]
fn stalled_bodies_take_half_of_the_memory_for_an_account_and_all_without_a_login() -> Result<()> {
    let cluster = start_secured()?;
    for (proxy, admitted) in [(cluster.start_proxy(&[])?, 4), (ProxyProcess::start(&["-b", &cluster.open])?, 7)] {
        let mallory = proxy.api.with_password("mallory", PASSWORD);
        let mut stalled = (0..7).map(|_| mallory.connect()).collect::<Result<Vec<_>>>()?;
        for connection in &mut stalled {
            connection.write_head(WRITE, &format!("Content-Length: {MAX_BODY_BYTES}"))?;
        }
        wait_for_bodies(&proxy, admitted * MAX_BODY_BYTES)?;
        let mut alice = proxy.api.with_password("alice", PASSWORD).connect()?;
        alice.write_head(WRITE, "Transfer-Encoding: chunked")?;
        alice.write_chunk(&vec![b'1'; 100_000])?;
        alice.write_chunk(b"")?;
        assert_eq!(alice.read_response()?.status, 200);
        alice.write_head(WRITE, "Transfer-Encoding: chunked")?;
        alice.write_chunk(&vec![b'1'; MAX_BODY_BYTES + 1])?;
        assert_eq!(alice.read_response()?.status, 413);
        drop(stalled);
        wait_for_bodies(&proxy, 0)?;
    }
    Ok(())
}

#[test]
fn a_stop_ends_readiness_then_serves_on_and_finishes_a_write() -> Result<()> {
    let dev = DevCluster::start(1, &[])?;
    odradek(&dev.bootstrap(), "topic create orders --partitions 1", "")?;
    let mut proxy = ProxyProcess::start(&["-b", &dev.bootstrap(), "--stop-delay=1h"])?;
    let mut slow = proxy.api.connect()?;
    slow.write_head(WRITE, "Content-Length: 4")?;
    wait_for_bodies(&proxy, 4)?;
    proxy.process.signal(Signal::TERM)?;
    wait_for_status(&proxy.api, "GET /readyz", 503)?;
    let response = proxy.api.send(WRITE, "1")?;
    assert_eq!((response.status, response.header("connection")), (200, Some("close")));
    proxy.process.signal(Signal::TERM)?;
    eventually(TIMEOUT, || {
        ensure!(proxy.api.connect().is_err(), "the port is open");
        Ok(())
    })?;
    assert_eq!(http::get(proxy.metrics, "/livez")?.status, 200);
    slow.write_bytes(b"1234")?;
    assert_eq!(slow.read_response()?.status, 200);
    assert!(proxy.process.wait(TIMEOUT)?.success());
    assert_eq!(read_partition(&dev.bootstrap(), "orders", 0)?.len(), 2);
    Ok(())
}

#[test]
fn a_request_is_forwarded_once_and_only_to_the_listed_replica_with_its_id() -> Result<()> {
    let (listed, unlisted) = (ProxyProcess::start(&[NO_BROKER])?, ProxyProcess::start(&[NO_BROKER])?);
    let stranger = TcpListener::bind("127.0.0.1:0")?;
    let peers = format!("--peers=localhost:{},{}", listed.api.address.port(), stranger.local_addr()?);
    let proxy = ProxyProcess::start(&[NO_BROKER, &peers])?;
    let seen = std::thread::spawn(move || -> Result<String> {
        let mut stream = stranger.accept()?.0;
        let head = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
        Ok(head)
    });
    let id = |proxy: &ProxyProcess| proxy.api.send("GET /replica", "").map(|response| response.body);
    let api = proxy.api.with_header("Authorization: Bearer secret");
    let second_hop = api.with_header(&format!("Odradek-Replica: {}", id(&proxy)?));
    for (api, holder, total) in [(&api, &unlisted, 0), (&second_hop, &listed, 0), (&api, &listed, 1)] {
        let status = api.send(ACKNOWLEDGE, forged_receipt(&id(holder)?))?.status;
        assert!(matches!(status, 410 | 503), "{status}");
        assert_eq!(proxy.metric(FORWARDED)? as u32, total);
    }
    assert!(seen.is_finished(), "the stranger was not asked for its id");
    let head = seen.join().unwrap()?;
    assert!(head.starts_with("GET /replica ") && !head.contains("secret"), "{head}");
    let misdirected = api.with_header(&format!("Odradek-Replica: {}", id(&listed)?));
    assert_eq!(misdirected.send("GET /topics", "")?.status, 421);
    Ok(())
}

#[test]
#[ignore = "needs curl: make test-all"]
fn replicas_verify_each_others_certificates() -> Result<()> {
    let (folder, ca) = (tempfile::tempdir()?, Ca::new("test")?);
    let (certificate, key) = ca.sign("proxy", &["proxy.shop.svc"], Validity::Always)?.write(folder.path(), "proxy")?;
    let authority = folder.path().join("ca.pem");
    std::fs::write(&authority, ca.pem())?;
    let files = [("tls-cert", certificate), ("tls-key", key), ("peer-ca", authority)];
    let [certificate, key, authority] = files.map(|(name, path)| format!("--{name}-file={}", path.display()));
    let curl = |proxy: &ProxyProcess, path: &str, arguments: &[&str]| -> Result<String> {
        let url = format!("https://{}{path}", proxy.api.address);
        let options = ["-sk", "-m30", "--noproxy", "*", "-HContent-Type: application/json", &url];
        Ok(String::from_utf8(Command::new("curl").args(options).args(arguments).output()?.stdout)?)
    };
    for (name, forwarded) in [("--peer-name=proxy.shop.svc", 1), ("--peer-name=other.shop.svc", 0)] {
        let [first, second] = ProxyProcess::start_replicas(&[], &[NO_BROKER, &certificate, &key, &authority, name])?;
        let body = forged_receipt(&curl(&second, "/replica", &[])?);
        let response = curl(&first, ACKNOWLEDGE.trim_start_matches("POST "), &["-d", &body])?;
        assert!(response.contains("410"), "{response}");
        assert_eq!(first.metric(FORWARDED)? as u32, forwarded, "{name}");
    }
    Ok(())
}
