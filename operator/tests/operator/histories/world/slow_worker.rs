// SPDX-License-Identifier: Apache-2.0
//! The hostile tenant's Connect, whose worker never sends the statuses of some connectors. The operator still has to change, report
//! and delete connectors there. The test plays this worker, since a real one is slow only on a busy machine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, ensure};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use kube::api::DeleteParams;
use odradek_crds::names;
use odradek_http_server::{HeadLimits, accept, serve_connection};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::attacks::resource;
use super::{SETTLE_TIMEOUT, World, retry};
use crate::histories::extremes::{WIDE, send};
use crate::histories::resources::{HOSTILE, Kind, Namespace, bytes, describe, state, text};

const CONNECT: &str = "h-slow";
/// The first one is deleted, and the resource of the last one becomes unreadable. Two of them suffice to use up the time that a
/// poll has for single statuses.
const SLOW: [&str; 3] = ["h-slow-0", "h-slow-1", "h-slow-2"];
/// Follows the slow connectors in the alphabet.
const HEALTHY: &str = "h-works";
/// The number in the worker's address. The kubelet starts fewer programs than this.
const ADDRESS_NUMBER: u8 = 100;

/// The settings and the state of each connector.
#[derive(Clone, Default)]
pub(super) struct SlowWorker(Arc<Mutex<BTreeMap<String, (Value, String)>>>);

impl World {
    pub(super) async fn start_slow_worker(&mut self) -> Result<()> {
        let [connects, connectors, pods] =
            [Kind::Connect, Kind::Connector, Kind::Pod].map(|kind| self.namespaces.of(kind, Namespace::Tenant));
        // Without a Cluster, the Connect gets certificates, but neither a User nor pods.
        connects.create(CONNECT, &resource(&json!({"clusterRef": {"name": "missing"}, "replicas": 0}))).await?;
        let (secrets, secret) = (self.secrets(Namespace::Tenant), names::connect_rest_secret(CONNECT));
        let tls = acceptor(&retry(async || secrets.get(&secret).await?.context("no certificates")).await?)?;
        let (worker, address) = (SlowWorker::default(), self.namespaces.address(Namespace::Tenant, ADDRESS_NUMBER));
        let listener = TcpListener::bind((address, names::CONNECT_PORT as u16)).await?;
        self.tasks.spawn(worker.clone().serve(listener, tls));
        pods.create(CONNECT, &pod()).await?;
        let ready = json!({"status": {"podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}});
        pods.patch_status(CONNECT, ready).await?;

        let connector = resource(&json!({"connectRef": {"name": CONNECT}, "class": "Source"}));
        let all = [&SLOW[..], &[HEALTHY]].concat();
        futures::future::try_join_all(all.iter().map(|name| connectors.create(name, &connector))).await?;
        let created = retry(async || {
            ensure!(all.iter().all(|name| worker.state(name).is_some()), "some connectors were not created");
            Ok(())
        });
        created.await.context("the Connect with a slow worker")?;
        let tenant = self.namespaces.name(Namespace::Tenant);
        let path = format!("/apis/odradek.dev/v1alpha1/namespaces/{tenant}/connectors/{}", SLOW[2]);
        send(&self.namespaces.client, Method::PATCH, &path, &json!({"spec": {"config": {"x": WIDE}}})).await?;
        connectors.patch(HEALTHY, json!({"spec": {"state": "Stopped"}})).await?;
        connectors.delete(SLOW[0], &DeleteParams::default()).await?;
        self.slow_worker = Some(worker);
        Ok(())
    }

    /// Waits until the changes have reached the slow worker, and each Connector reports only its own problem.
    pub(in crate::histories) async fn check_slow_worker(&self) -> Result<()> {
        let Some(worker) = &self.slow_worker else { return Ok(()) };
        let connectors = self.namespaces.of(Kind::Connector, Namespace::Tenant);
        let checked = retry(async || {
            ensure!(worker.state(HEALTHY).as_deref() == Some("STOPPED"), "the healthy connector was not stopped");
            ensure!(worker.state(SLOW[0]).is_none(), "the worker still has the deleted connector");
            ensure!(worker.state(SLOW[2]).is_some(), "the connector of an unreadable resource was deleted");
            for (name, expected) in [(HEALTHY, "Ready"), (SLOW[1], "StatusUnreadable"), (SLOW[2], "TooLarge")] {
                let found = connectors.get(name).await?.context("no Connector")?;
                ensure!(state(&found) == expected, "expected {expected}: {}", describe(&found));
            }
            Ok(())
        });
        checked.await.context("the Connect with a slow worker")
    }
}

/// A pod that Pod Security admits. No kubelet runs it.
fn pod() -> Value {
    let security = json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    json!({
        "metadata": {"labels": {HOSTILE: "", names::CONNECT_LABEL: CONNECT}},
        "spec": {"containers": [{"name": "worker", "image": "i", "securityContext": security}]},
    })
}

fn acceptor(secret: &Value) -> Result<TlsAcceptor> {
    let certificate = CertificateDer::from_pem_slice(&bytes(&secret["data"]["worker.crt"]))?;
    let key = PrivateKeyDer::from_pem_slice(&bytes(&secret["data"]["worker.key"]))?;
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
    Ok(Arc::new(builder.with_single_cert(vec![certificate], key)?).into())
}

impl SlowWorker {
    fn state(&self, connector: &str) -> Option<String> {
        self.0.lock().unwrap().get(connector).map(|(_, state)| state.clone())
    }

    /// Never returns.
    async fn serve(self, listener: TcpListener, tls: TlsAcceptor) {
        let mut connections = JoinSet::new();
        loop {
            let (worker, handshake) = (self.clone(), tls.accept(accept(&[&listener]).await.0));
            connections.spawn(async move {
                let Ok(stream) = handshake.await else { return };
                let limits = HeadLimits { timeout: SETTLE_TIMEOUT, max_bytes: 16 << 10 };
                drop(serve_connection(stream, limits, service_fn(|request| worker.clone().handle(request))).await);
            });
        }
    }

    async fn handle(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default();
        match self.respond(head.method.as_str(), &head.uri.to_string(), &body) {
            Some(response) => Ok(Response::new(Full::from(response.to_string()))),
            None => std::future::pending().await,
        }
    }

    /// The body of the response; `None` if it never arrives.
    fn respond(&self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let mut connectors = self.0.lock().unwrap();
        let status = |name: &str, state: &str| {
            (!SLOW.contains(&name)).then(|| json!({"connector": {"state": state}, "tasks": []}))
        };
        Some(match (method, &path.split('/').skip(1).collect::<Vec<_>>()[..]) {
            ("GET", ["connector-plugins"]) => json!([{"class": "Source", "type": "source"}]),
            ("GET", ["connectors"]) => connectors.keys().cloned().collect(),
            ("GET", ["connectors?expand=info"]) => {
                let info = |config: &Value| json!({"info": {"config": config, "tasks": []}});
                connectors.iter().map(|(name, (config, _))| (name, info(config))).collect()
            }
            ("GET", ["connectors?expand=status"]) => {
                let all = connectors.iter();
                all.map(|(name, (_, state))| Some((name, json!({"status": status(name, state)?}))))
                    .collect::<Option<_>>()?
            }
            ("GET", ["connectors", name, "status"]) => status(name, &connectors.get(*name)?.1)?,
            ("POST", ["connectors"]) => {
                let connector = (body["config"].clone(), text(&body["initial_state"]).to_owned());
                connectors.insert(text(&body["name"]).to_owned(), connector);
                Value::Null
            }
            ("PUT", ["connectors", name, change @ ("stop" | "resume")]) => {
                connectors.get_mut(*name)?.1 = if *change == "stop" { "STOPPED" } else { "RUNNING" }.into();
                Value::Null
            }
            ("DELETE", ["connectors", name]) => {
                connectors.remove(*name);
                Value::Null
            }
            _ => json!({}),
        })
    }
}
