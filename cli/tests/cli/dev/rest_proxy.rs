// SPDX-License-Identifier: Apache-2.0
//! How `odradek dev` starts and names its REST proxy.
use std::net::TcpListener;

use odradek_harness::{ProxyApi, ports};
use serde_json::{Value, json};

use crate::assert_has;
use crate::process::{Dev, error_line, run};

#[test]
fn dev_names_its_proxy_and_needs_only_a_port_that_the_user_has_chosen() {
    // If this fails, another program has the port.
    let usual = TcpListener::bind("127.0.0.1:8082");
    let [listen] = ports::free().unwrap().map(|port| format!("--listen=127.0.0.1:{port}"));
    let output = run(&["dev", &listen, "--no-registry", "--exec", "--", "sh", "-c", "echo at $REST_PROXY_URL"]);
    assert_has(&String::from_utf8(output.stdout).unwrap(), "at http://127.0.0.1:");
    drop(usual);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    assert_has(&error_line(&run(&["dev", "--listen=127.0.0.1:0", "--rest-proxy-port", &port])), "--rest-proxy-port");
    assert_eq!(Dev::start(&["--no-rest-proxy"]).ready.get("restProxy"), Some(&Value::Null));
    assert_has(&error_line(&run(&["rest-proxy", "--listen=0.0.0.0:0"])), "--allow-anonymous");
}

#[test]
fn a_secret_password_protects_the_proxy_and_reaches_the_registry() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "a-long-secret").unwrap();
    let dev = Dev::start(&["--security-protocol=SASL_SSL", "--user=alice", "--password-file", file.to_str().unwrap()]);
    let api = ProxyApi::of_dev(&dev.ready);
    assert_eq!(api.send("GET /topics", "").unwrap().status, 401);
    let api = api.with_password("alice", "a-long-secret");
    api.succeed("POST /consumers/billing", &json!({})).unwrap();
    assert_eq!(api.get("/topics").unwrap(), json!([]));
    let id = api.get("/v3/clusters").unwrap()["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    api.succeed(&format!("POST /v3/clusters/{id}/topics"), &json!({"topic_name": "orders"})).unwrap();
    let records = json!({"value_schema": "\"int\"", "records": [{"value": 1}]});
    let written = api.with_type("application/vnd.kafka.avro.v2+json").succeed("POST /topics/orders", &records);
    assert_eq!(written.unwrap()["value_schema_id"], 1);
}
