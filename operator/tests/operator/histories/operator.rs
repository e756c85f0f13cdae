// SPDX-License-Identifier: Apache-2.0
//! Runs the operator of a history, and disturbs its connection to the API server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use http_body_util::{BodyStream, StreamBody};
use hyper::{Method, Request};
use kube::Client;
use kube::client::Body;
use odradek_crds::names;
use odradek_operator::api_client;
use odradek_operator::context::Context;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::metrics::Metrics;
use odradek_operator::planted::{Planted, PlantedBug};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::kafka::wire::{Addresses, TlsClient, TlsFiles, WireKafka};
use tokio::sync::Notify;
use tokio::time::Instant;
use tower::BoxError;

use super::kubelet::Kubelet;
use super::resources::{Kind, Namespace, Namespaces, file};
use crate::support::operator_settings;

/// What happens to one of the next writes.
#[derive(Clone, Copy)]
pub(super) struct WriteFault {
    /// The number of writes before it.
    pub(super) after: u64,
    pub(super) is_applied: bool,
    /// Otherwise the operator gets an error.
    pub(super) kills: bool,
}

#[derive(Default)]
pub(super) struct Connection {
    pub(super) fault: Mutex<Option<WriteFault>>,
    /// Watches deliver nothing before.
    pub(super) delayed_until: Mutex<Option<Instant>>,
    /// Time, method and path.
    pub(super) last_write: Mutex<Option<(Instant, String)>>,
    pub(super) killed: Notify,
}

impl Connection {
    pub(super) async fn wait_for_watches(&self) {
        let until = *self.delayed_until.lock().unwrap();
        if let Some(until) = until.filter(|until| *until > Instant::now()) {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Notes a request, and returns its fault.
    fn fault_of(&self, request: &Request<Body>) -> Option<WriteFault> {
        if request.method() == Method::GET || has_parameter(request, "dryRun") {
            return None;
        }
        *self.last_write.lock().unwrap() =
            Some((Instant::now(), format!("{} {}", request.method(), request.uri().path())));
        let mut fault = self.fault.lock().unwrap();
        if fault.as_ref()?.after == 0 {
            return fault.take();
        }
        fault.as_mut()?.after -= 1;
        None
    }

    fn client(self: &Arc<Self>, inner: Client) -> Client {
        let connection = Arc::clone(self);
        let service = tower::service_fn(move |request: Request<Body>| {
            let (connection, inner) = (Arc::clone(&connection), inner.clone());
            async move {
                if let Some(fault) = connection.fault_of(&request) {
                    if fault.is_applied {
                        inner.send(request).await?;
                    }
                    if fault.kills {
                        connection.killed.notify_one();
                        std::future::pending::<()>().await;
                    }
                    return Err(BoxError::from("the connection was reset"));
                }
                let watched = has_parameter(&request, "watch=true").then_some(connection);
                let delay = move |frame| {
                    let watched = watched.clone();
                    async move {
                        if let Some(connection) = watched {
                            connection.wait_for_watches().await;
                        }
                        frame
                    }
                };
                Ok(inner.send(request).await?.map(|body| StreamBody::new(BodyStream::new(body).then(delay).boxed())))
            }
        });
        Client::new(service, "default")
    }
}

fn has_parameter(request: &Request<Body>, parameter: &str) -> bool {
    request.uri().query().is_some_and(|query| query.contains(parameter))
}

/// Runs an operator for both namespaces, and another one after each kill. Never returns.
pub(super) async fn run(
    namespaces: Namespaces,
    kubelet: Arc<Kubelet>,
    connection: Arc<Connection>,
    bug: Option<PlantedBug>,
) {
    let mut settings = operator_settings();
    settings.omitted.disruption_budgets = true;
    loop {
        let kafka =
            WireKafka::new(Box::new(LocalBroker { namespaces: namespaces.clone(), kubelet: Arc::clone(&kubelet) }));
        let client = api_client::guard(connection.client(namespaces.client.clone()), Planted { bug });
        let mut context = Context::new(client, Arc::new(kafka), settings.clone(), Metrics::default(), "test");
        context.planted.bug = bug;
        context.successor_wait = Duration::from_secs(2);
        let context = Arc::new(context);
        let scopes = [Namespace::Home, Namespace::Tenant].map(|namespace| Scope::Namespace(namespaces.name(namespace)));
        tokio::select! {
            _ = join_all(scopes.map(|scope| controllers::run(scope, Arc::clone(&context)))) => {}
            () = connection.killed.notified() => {}
        }
        // The next actions find no operator.
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

struct LocalBroker {
    namespaces: Namespaces,
    kubelet: Arc<Kubelet>,
}

impl Addresses for LocalBroker {
    fn bootstrap(&self, _: &ClusterKey) -> String {
        self.kubelet.address("private").unwrap_or_else(|_| "127.0.0.1:1".into())
    }

    fn private(&self, cluster: &ClusterKey, _: i32) -> String {
        self.bootstrap(cluster)
    }

    /// Checks no names, since the certificate has only those of Services.
    fn certificate<'a>(&'a self, cluster: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
        Box::pin(async move {
            let secrets = self.namespaces.home(Kind::Secret);
            let own = secrets.get(&names::operator_certificate(&cluster.name)).await.ok().flatten().unwrap_or_default();
            let trust = secrets.get(&names::private_trust(&cluster.name)).await.ok().flatten().unwrap_or_default();
            let (certificate, key) = (file(&own, "tls.crt").into(), file(&own, "tls.key").into());
            let files = TlsFiles { certificate, key, client_ca: Some(file(&trust, "ca.crt").into()) };
            TlsClient::new(&files, false).map_err(|error| error.to_string())
        })
    }
}
