// SPDX-License-Identifier: Apache-2.0
//! Checks which clients can use the schema registry and the REST proxy, and that a service works if it is reported as ready.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result, ensure};
use odradek_harness::http::Response;
use serde_json::json;

use super::access::{Clients, allowed_topic, current};
use crate::histories::features::Feature;
use crate::histories::inventory::ROOT_PASSWORD;
use crate::histories::kubelet::Kubelet;
use crate::histories::logins::{Credential, call};
use crate::histories::resources::{Kind, MANUAL, PROXY, REGISTRY, ROOT, condition, is_true};
use crate::histories::snapshot::{Snapshot, is_working};

const SERVICES: [(Feature, &str, &str); 2] =
    [(Feature::Registry, REGISTRY, "SchemaRegistryReady"), (Feature::Proxy, PROXY, "RestProxyReady")];

/// A name for which no service has cached an answer.
fn unused_name() -> String {
    static NAMES: AtomicU64 = AtomicU64::new(0);
    format!("unused{}", NAMES.fetch_add(1, Ordering::Relaxed))
}

/// Asks for a topic or its schemas. The status is 401 without a login, 403 without permission, and otherwise 200 or 404.
async fn read(service: &str, address: Ipv4Addr, topic: &str, login: Option<&Credential>) -> Result<Response> {
    if service == PROXY {
        call((address, 8082), &format!("GET /topics/{topic}/partitions"), login, "").await
    } else {
        call((address, 8081), &format!("GET /subjects/{topic}-value/versions"), login, "").await
    }
}

/// No history allows anonymous callers, so no pod may ever serve one.
pub(in crate::histories) async fn check_closed(kubelet: &Kubelet) -> Result<()> {
    for (_, service, _) in SERVICES {
        for endpoint in kubelet.endpoints(service).await {
            let status = read(service, endpoint.address, MANUAL, None).await.map(|response| response.status);
            ensure!(!matches!(status, Ok(200 | 404)), "{} serves callers without a login", endpoint.pod);
        }
    }
    Ok(())
}

pub(in crate::histories) async fn check(now: &Snapshot, clients: &Clients, kubelet: &Kubelet) -> Result<()> {
    let cluster = &now.resources.cluster;
    for (_, service, type_) in SERVICES.into_iter().filter(|(feature, ..)| now.namespaces.has(*feature)) {
        let (is_ready, reported) = (is_true(cluster, type_), condition(cluster, type_));
        ensure!(is_ready || !now.resources.is_healthy(), "{service} is not ready: {reported}");
        // Only an edit of its listener may interrupt a service. A pause or a stalled rollout must not.
        if is_ready || !now.namespaces.has(Feature::Listeners) {
            let endpoints = kubelet.endpoints(service).await;
            ensure!(!endpoints.is_empty(), "{service} has no ready pod: {reported}");
            for endpoint in endpoints {
                let checked = check_pod(service, endpoint.address, now, clients).await;
                checked.with_context(|| format!("{} with {reported}", endpoint.pod))?;
            }
        }
    }
    Ok(())
}

async fn check_pod(service: &str, address: Ipv4Addr, now: &Snapshot, clients: &Clients) -> Result<()> {
    // The service needs its own account to store a schema or a consumer instance.
    let (port, request, body) = if service == PROXY {
        (8082, "POST /consumers/callers".to_owned(), json!({"name": unused_name()}))
    } else {
        (8081, format!("POST /subjects/{}/versions", unused_name()), json!({"schema": "\"int\""}))
    };
    let root = Credential { username: ROOT.into(), password: ROOT_PASSWORD.into(), ..Credential::default() };
    let Response { status, body, .. } = call((address, port), &request, Some(&root), &body.to_string()).await?;
    ensure!(status == 200, "the super user gets {status} for {request}: {body}");

    let expect = async |login: &Credential, topic: &str, expected: &[u16]| {
        let Response { status, body, .. } = read(service, address, topic, Some(login)).await?;
        ensure!(
            expected.contains(&status),
            "{} gets {status} for {topic}, expected {expected:?}: {body}",
            login.username
        );
        Ok(())
    };
    for user in now.resources.users().filter(|user| is_working(user)) {
        let Some(login) = current(user, now).filter(|login| !login.password.is_empty()) else { continue };
        expect(&login, allowed_topic(user), &[200, 404]).await?;
        if now.enforces_acls() {
            expect(&login, &unused_name(), &[403]).await?;
        }
    }
    // Each password is tried at only one check, because a service limits the wrong passwords for a name. Sessions end when
    // their user is deleted, but not when it gets another password.
    let is_revoked = |old: &&Credential| now.resources.claimants((Kind::User, old.user())).is_empty();
    for login in clients.ended(now).filter(|old| !old.password.is_empty()).filter(is_revoked) {
        expect(login, &unused_name(), &[401]).await?;
    }
    Ok(())
}
