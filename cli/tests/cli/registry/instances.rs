// SPDX-License-Identifier: Apache-2.0
//! Several instances: election, forwarding, and a rolling restart.
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use odradek_client::{Client, ClientConfig, GroupMember, GroupProtocol, Tls};
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::{RegistryProcess, TIMEOUT, wait_until};
use odradek_http::{HttpClient, Request};
use odradek_wire::messages::SyncGroupRequestAssignment;
use serde_json::json;

use super::{is_set, numbered, run_script, start_dev};

/// A leader and a follower.
fn start_two(arguments: &[&str]) -> [RegistryProcess; 2] {
    ["leader", "leader_known"].map(|gauge| {
        let registry = RegistryProcess::start(arguments).unwrap();
        wait_until(gauge, || is_set(&registry, gauge));
        registry
    })
}

#[test]
fn each_instance_sees_all_writes_and_a_rolling_restart_fails_none() {
    let dev = start_dev();
    let [mut leader, mut follower] = start_two(&["-b", dev.bootstrap()]);
    for number in 1..=20 {
        let (writer, reader) = if number % 2 == 0 { (&leader, &follower) } else { (&follower, &leader) };
        let id = writer.api.register("a", "AVRO", &numbered(number)).unwrap();
        assert_eq!(reader.api.get("/subjects/a/versions/latest").unwrap()["id"], id);
    }
    assert!(is_set(&follower, "forwarded_requests_total") && !is_set(&follower, "leader"));
    run_script(&follower.api, "DELETE /subjects/a/versions/1 -> 1\nDELETE /subjects/x -> !40401");
    run_script(&follower.api, "DELETE /contexts/./subjects/a/versions/2 -> 2");
    run_script(&follower.api.with_header("X-Forward: true"), "DELETE /subjects/a -> !50004");

    let written = AtomicUsize::new(0);
    for _ in 0..2 {
        let (is_done, deadline) = (AtomicBool::new(false), Instant::now() + TIMEOUT);
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    while !is_done.load(SeqCst) && Instant::now() < deadline {
                        let number = written.fetch_add(1, SeqCst);
                        follower.api.register(&format!("b{}", number / 10), "AVRO", &numbered(number)).unwrap();
                    }
                });
            }
            let before = written.load(SeqCst);
            wait_until("writes", || written.load(SeqCst) > before + 10);
            assert!(leader.process.terminate(TIMEOUT).unwrap().0.success());
            wait_until("the new leader", || is_set(&follower, "leader"));
            leader.restart().unwrap();
            is_done.store(true, SeqCst);
        });
        std::mem::swap(&mut leader, &mut follower);
    }
    let [one, other] = [&leader, &follower].map(|registry| registry.api.get("/schemas?subjectPrefix=b").unwrap());
    assert_eq!((one.as_array().unwrap().len(), &one), (written.into_inner(), &other));
}

#[tokio::test]
async fn writes_are_forwarded_with_tls_to_an_address_that_the_certificate_lacks() {
    let (dev, folder, ca) = (start_dev(), tempfile::tempdir().unwrap(), Ca::new("test").unwrap());
    let identity = ca.sign("registry", &["registry.test"], Validity::Always).unwrap();
    let (certificate, key) = identity.write(folder.path(), "registry").unwrap();
    let authority = folder.path().join("ca.crt");
    std::fs::write(&authority, ca.pem()).unwrap();
    let [_leader, follower] = start_two(&[
        &format!("--bootstrap-server={}", dev.bootstrap()),
        &format!("--tls-cert-file={}", certificate.display()),
        &format!("--tls-key-file={}", key.display()),
        &format!("--peer-ca-file={}", authority.display()),
        "--peer-name=registry.test",
    ]);
    let tls = Tls::from_pem(ca.pem().as_bytes()).unwrap().with_server_name("registry.test".try_into().unwrap());
    let client = HttpClient::direct(Some(tls.client_config()), TIMEOUT);
    let request = Request::post(format!("https://{}/subjects/a/versions", follower.api.address));
    let request = request.body(json!({"schema": numbered(1)}).to_string().into()).unwrap();
    assert_eq!(client.send(request, 1000).await.unwrap().body(), r#"{"id":1}"#);
    assert!(is_set(&follower, "forwarded_requests_total"));
}

#[tokio::test]
async fn a_stranger_that_wins_the_election_gets_no_request() {
    let (dev, trap) = (start_dev(), TcpListener::bind("127.0.0.1:0").unwrap());
    let identity = json!({"host": "127.0.0.1", "port": trap.local_addr().unwrap().port(), "scheme": "http"});
    let protocol =
        GroupProtocol { protocol_type: "sr", name: "v0", session_timeout_ms: 60_000, rebalance_timeout_ms: 60_000 };
    let mut stranger = GroupMember::new("schema-registry".to_owned(), protocol);
    let mut client = Client::connect(ClientConfig::plaintext(vec![dev.bootstrap().to_owned()])).await.unwrap();
    let mut elect_itself = async |members: usize| {
        let attempt = async || {
            let joined = stranger.join(&mut client, identity.to_string().into()).await?;
            let assignment = json!({"master": joined.member_id.as_str(), "master_identity": identity}).to_string();
            let ids = joined.members.iter().map(|member| member.member_id.clone());
            let all =
                ids.map(|member_id| SyncGroupRequestAssignment { member_id, assignment: assignment.clone().into() });
            stranger.sync(&mut client, &joined, all.collect()).await?;
            anyhow::ensure!(joined.members.len() == members, "the registry has not joined");
            Ok(())
        };
        odradek_harness::eventually_async(TIMEOUT, attempt).await.unwrap();
    };
    elect_itself(1).await;
    let registry = RegistryProcess::start(&["-b", dev.bootstrap()]).unwrap();
    elect_itself(2).await;
    wait_until("the election", || registry.process.log_tail().contains(&trap.local_addr().unwrap().to_string()));
    assert!(registry.api.with_timeout(Duration::from_secs(2)).register("a", "AVRO", &numbered(1)).is_err());
    trap.set_nonblocking(true).unwrap();
    assert!(trap.accept().is_err() && !is_set(&registry, "leader_known"));
    stranger.leave(&mut client).await.unwrap();
    assert_eq!(registry.api.register("a", "AVRO", &numbered(1)).unwrap(), 1);
}
