// SPDX-License-Identifier: Apache-2.0
//! Responses that a healthy API server seldom sends, from a fake one. None is interpreted as more than it proves.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kube::Config;
use odradek_model::{ClusterId, DirectoryId};
use odradek_quorum::{LeaseChange, LeaseError, WriteOutcome};
use odradek_quorum_kubernetes::{BrokerLease, KubernetesLease, LeaseSettings, LeaseStore, LeaseWatchEvent};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// The controller Lease on a fake API server with these responses.
async fn fake_lease(responses: Vec<(u16, Value)>) -> (KubernetesLease, Arc<Mutex<Vec<String>>>) {
    let (store, requests) = fake_store(responses).await;
    (KubernetesLease::new(store, "c-controller", ClusterId::new("one").unwrap(), settings()), requests)
}

fn settings() -> LeaseSettings {
    LeaseSettings { call_deadline: Duration::from_secs(4), ..LeaseSettings::CONTROLLER }
}

/// A fake API server that sends these responses in turn, each on its own connection, and the first lines of the
/// requests that it received. Code 0 is no response. After the last response it closes each connection.
async fn fake_store(responses: Vec<(u16, Value)>) -> (LeaseStore, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let kept = Arc::clone(&requests);
    tokio::spawn(async move {
        let mut responses = responses.into_iter();
        let mut silent = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 64 * 1024];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let text = String::from_utf8_lossy(&request[..length]).into_owned();
            kept.lock().unwrap().push(text.lines().next().unwrap_or_default().to_owned());
            match responses.next() {
                None => {}
                Some((0, _)) => silent.push(stream),
                Some((code, body)) => {
                    // As the API server does, also in the responses of flow control, which have no object.
                    let wait = match body.pointer("/details/retryAfterSeconds").and_then(Value::as_u64) {
                        Some(0) => String::new(),
                        Some(wait) => format!("Retry-After: {wait}\r\n"),
                        None if code == 429 => format!("Retry-After: {LONG}\r\n"),
                        None => String::new(),
                    };
                    let body = body.to_string() + "\n";
                    let length = body.len();
                    let head =
                        format!("HTTP/1.1 {code} x\r\n{wait}Content-Length: {length}\r\nConnection: close\r\n\r\n");
                    let _ = stream.write_all((head + &body).as_bytes()).await;
                }
            }
        }
    });
    let store = LeaseStore::connect(Config::new(format!("http://{address}").parse().unwrap()), "n").unwrap();
    (store, requests)
}

fn lease(sequence: u32) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": "c-controller", "uid": "u", "resourceVersion": (100 + sequence).to_string(),
            "annotations": {
                "odradek.dev/cluster-id": "one", "odradek.dev/sequence": sequence.to_string(), "odradek.dev/voters": "",
            },
        },
        "spec": {"leaseTransitions": 0},
    })
}

fn status(code: u16, reason: &str, retry_after: u32) -> (u16, Value) {
    let details = json!({"kind": "leases", "name": "c-controller", "retryAfterSeconds": retry_after});
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason,
        "message": "fake", "details": details});
    (code, body)
}

const CHANGE: LeaseChange = LeaseChange {
    epoch: 0,
    holder: None,
    voters: Vec::new(),
    committed: odradek_model::LogPosition { epoch: 0, end: 0 },
};

#[tokio::test]
async fn a_write_of_unknown_outcome_is_neither_retried_nor_reported_as_conflict() {
    for unclear in [status(504, "Timeout", 1), status(503, "ServiceUnavailable", 1), status(500, "", 0), (0, json!(0))]
    {
        // A retry would get the third response.
        let (fake, requests) = fake_lease(vec![(200, lease(1)), unclear.clone(), status(409, "Conflict", 0)]).await;
        let view = fake.read().await.unwrap().unwrap();
        let outcome = fake.compare_and_set(&view, &CHANGE).await.unwrap();
        assert!(matches!(outcome, WriteOutcome::Unknown(_)), "{unclear:?}: {outcome:?}");
        let requests = requests.lock().unwrap().clone();
        assert_eq!(requests.len(), 2, "{requests:?}");
        assert!(requests[1].starts_with("PUT "), "{requests:?}");
    }
}

#[tokio::test]
async fn a_throttled_write_is_retried_within_the_deadline_or_not_made() {
    let (fake, _) = fake_lease(vec![(200, lease(1)), status(429, "TooManyRequests", 1), (200, lease(2))]).await;
    let view = fake.read().await.unwrap().unwrap();
    let outcome = fake.compare_and_set(&view, &CHANGE).await.unwrap();
    assert!(matches!(&outcome, WriteOutcome::Written(view) if view.sequence == 2), "{outcome:?}");
    let (fake, _) = fake_lease(vec![status(429, "TooManyRequests", 20)]).await;
    assert!(matches!(fake.create(&CHANGE).await, Err(LeaseError::Unavailable(_))));
}

/// Longer than the deadline of a call, 4 s, and shorter than the longest pause.
const LONG: u32 = 9;

#[tokio::test]
async fn calls_respect_retry_after_and_fail_at_once_if_it_ends_after_their_deadline() {
    let refusals = [
        status(429, "TooManyRequests", LONG),
        // The response of flow control has no object.
        (429, json!("Too many requests, please try again later.")),
        status(503, "ServiceUnavailable", LONG),
    ];
    let tests = refusals.map(async |refusal| {
        let (fake, requests) = fake_lease(vec![(200, lease(1)), refusal.clone(), (200, lease(2))]).await;
        let view = fake.read().await.unwrap().unwrap();
        let begun = Instant::now();
        let outcome = fake.compare_and_set(&view, &CHANGE).await;
        // A request with response 503 may have taken effect, one with 429 has not.
        match refusal.0 {
            503 => assert!(matches!(outcome, Ok(WriteOutcome::Unknown(_))), "{outcome:?}"),
            _ => assert!(matches!(outcome, Err(LeaseError::Unavailable(_))), "{outcome:?}"),
        }
        // If each call waited for its deadline, the pause would end during the third.
        for _ in 0..3 {
            let error = fake.create(&CHANGE).await.unwrap_err().to_string();
            assert!(error.ends_with("a pause of 9 s"), "{error}");
        }
        assert_eq!(requests.lock().unwrap().len(), 2, "no request was sent");
        // Once the rest of the wait fits into the deadline, a call waits.
        tokio::time::sleep(Duration::from_secs(8)).await;
        let view = fake.read().await.unwrap().unwrap();
        assert_eq!(view.sequence, 2);
        let waited = begun.elapsed();
        assert!(waited >= Duration::from_secs(LONG.into()), "{waited:?}");
        assert_eq!(requests.lock().unwrap().len(), 3);
    });
    futures::future::join_all(tests).await;
}

#[tokio::test]
async fn a_watch_respects_retry_after() {
    let (fake, requests) = fake_lease(vec![(200, lease(1)), status(429, "TooManyRequests", 2), (200, lease(2))]).await;
    let begun = Instant::now();
    let mut watch = fake.watch();
    assert!(matches!(watch.next().await, LeaseWatchEvent::View(_)));
    assert!(matches!(watch.next().await, LeaseWatchEvent::Unavailable(_)));
    assert!(matches!(watch.next().await, LeaseWatchEvent::View(view) if view.sequence == 2));
    assert!(begun.elapsed() > Duration::from_millis(1900), "{:?}", begun.elapsed());
    assert_eq!(requests.lock().unwrap().len(), 3);
}

#[tokio::test]
async fn an_excessive_retry_after_is_bounded() {
    let (fake, _) = fake_lease(vec![status(429, "TooManyRequests", u32::MAX)]).await;
    assert!(fake.read().await.is_err());
    let error = fake.read().await.unwrap_err().to_string();
    assert!(error.ends_with("a pause of 10 s"), "{error}");
}

#[tokio::test]
async fn a_404_of_a_proxy_does_not_mean_that_the_lease_is_missing() {
    let (fake, _) = fake_lease(vec![(404, json!("404 page not found")), status(404, "NotFound", 0)]).await;
    assert!(matches!(fake.read().await, Err(LeaseError::Unavailable(_))));
    assert_eq!(fake.read().await.unwrap(), None);
}

#[tokio::test]
async fn errors_of_the_broker_lease_name_it() {
    let mut of_another_broker = lease(1);
    of_another_broker["spec"]["holderIdentity"] = json!("2/x");
    let (store, _) = fake_store(vec![status(403, "Forbidden", 0), (200, of_another_broker)]).await;
    let holder = "1/a".parse().unwrap();
    let (cluster, directory) = (ClusterId::new("one").unwrap(), DirectoryId(uuid::Uuid::nil()));
    let own = BrokerLease::new(store, "c-broker-1", cluster, holder, directory, "pod", settings());
    for expected in ["Lease/c-broker-1 is unavailable: ", "Lease/c-broker-1 is malformed: spec.holderIdentity"] {
        let error = own.acquire().await.unwrap_err().to_string();
        assert!(error.starts_with(expected) && !error.contains("controller Lease"), "{error}");
    }
}

#[tokio::test]
async fn a_watch_continues_after_410_in_either_form_and_after_its_end() {
    let event = json!({"type": "ERROR", "object": status(410, "Expired", 0).1});
    let (fake, requests) = fake_lease(vec![
        (200, lease(1)),
        status(410, "Expired", 0),
        (200, lease(2)),
        (200, event),
        (200, lease(3)),
        (
            200,
            json!({"type": "BOOKMARK", "object": {"kind": "Lease", "apiVersion": "v1",
            "metadata": {"resourceVersion": "103"}}}),
        ),
        (200, lease(4)),
    ])
    .await;
    let mut watch = fake.watch();
    // The fourth view follows a watch that ended without an error.
    for sequence in 1..=4 {
        let seen = tokio::time::timeout(Duration::from_secs(30), watch.next()).await.unwrap();
        assert!(matches!(&seen, LeaseWatchEvent::View(view) if view.sequence == sequence), "{sequence}: {seen:?}");
    }
    let requests = requests.lock().unwrap().clone();
    assert!(requests[1].contains("watch=true") && requests[1].contains("resourceVersion=101"), "{requests:?}");
    assert!(requests[1].contains("fieldSelector=metadata.name%3Dc-controller"), "{requests:?}");
}
