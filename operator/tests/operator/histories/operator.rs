// SPDX-License-Identifier: Apache-2.0
//! Runs the operator of a history, and disturbs its connection to the API server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use http_body_util::{BodyStream, StreamBody};
use hyper::{Method, Request, Response};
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
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tower::BoxError;

use super::resources::{Kind, Namespace, Namespaces, file};
use crate::support::operator_settings;

/// What happens to one of the next writes.
#[derive(Clone, Copy)]
struct WriteFault {
    /// The number of writes before it.
    after: u64,
    /// Whether the API server gets the write before the effect.
    is_applied: bool,
    effect: Effect,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Effect {
    Error,
    Kill,
    /// The write waits for [`Connection::release_write`].
    Hold,
}

#[derive(Default)]
pub(super) struct Connection {
    fault: Mutex<Option<WriteFault>>,
    /// Watches deliver nothing before.
    pub(super) delayed_until: Mutex<Option<Instant>>,
    /// Time, method and path. A rejected write does not count, since it changes nothing and is retried for ever.
    pub(super) last_write: Mutex<Option<(Instant, String)>>,
    pub(super) killed: Notify,
    /// Changes at the start and at the end of each request.
    activity: watch::Sender<()>,
    /// Each request that waits for its response holds a clone.
    in_flight: Arc<()>,
    /// The events of the operator. They are not sent on, since they would be a third of the API server's writes.
    pub(super) events: Mutex<Vec<String>>,
    is_holding: watch::Sender<bool>,
}

impl Connection {
    pub(super) fn disturb_write(&self, after: u64, is_applied: bool, effect: Effect) {
        *self.fault.lock().unwrap() = Some(WriteFault { after, is_applied, effect });
    }

    /// Returns false if the operator does not get that far, since it has less to write.
    pub(super) async fn await_held_write(&self) -> bool {
        let mut is_holding = self.is_holding.subscribe();
        tokio::time::timeout(Duration::from_secs(2), is_holding.wait_for(|is_holding| *is_holding)).await.is_ok()
    }

    /// Waits for a gap in the operator's requests, but not for ever: its periodic reads may leave none.
    pub(super) async fn wait_until_idle(&self, gap: Duration) {
        let (mut activity, deadline) = (self.activity.subscribe(), Instant::now() + Duration::from_secs(10));
        while Instant::now() < deadline
            && (tokio::time::timeout(gap, activity.changed()).await.is_ok() || Arc::strong_count(&self.in_flight) > 1)
        {
        }
    }

    pub(super) fn release_write(&self) {
        self.fault.lock().unwrap().take_if(|fault| fault.effect == Effect::Hold);
        self.is_holding.send_replace(false);
    }

    pub(super) async fn wait_for_watches(&self) {
        let until = *self.delayed_until.lock().unwrap();
        if let Some(until) = until.filter(|until| *until > Instant::now()) {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Notes a request, and returns its fault.
    fn fault_of(&self, request: &Request<Body>) -> Option<WriteFault> {
        self.activity.send_replace(());
        if !is_write(request) {
            return None;
        }
        let mut fault = self.fault.lock().unwrap();
        if fault.as_ref()?.after == 0 {
            if fault.as_ref()?.effect == Effect::Hold {
                self.is_holding.send_replace(true);
            }
            return fault.take();
        }
        fault.as_mut()?.after -= 1;
        None
    }

    async fn send(&self, request: Request<Body>, inner: &Client) -> kube::Result<Response<Body>> {
        if request.uri().path().starts_with("/apis/events.k8s.io/") {
            let event = request.into_body().collect_bytes().await?;
            self.events.lock().unwrap().push(String::from_utf8_lossy(&event).into_owned());
            return Ok(Response::new(event.into()));
        }
        let _in_flight = Arc::clone(&self.in_flight);
        let write = is_write(&request).then(|| format!("{} {}", request.method(), request.uri().path()));
        let response = inner.send(request).await;
        if let Some(write) = write
            && response.as_ref().is_ok_and(|response| response.status().is_success())
        {
            *self.last_write.lock().unwrap() = Some((Instant::now(), write));
        }
        self.activity.send_replace(());
        response
    }

    fn client(self: &Arc<Self>, inner: Client) -> Client {
        let connection = Arc::clone(self);
        let service = tower::service_fn(move |request: Request<Body>| {
            let (connection, inner) = (Arc::clone(&connection), inner.clone());
            async move {
                let fault = connection.fault_of(&request);
                if fault.is_some_and(|fault| fault.effect == Effect::Hold) {
                    connection.is_holding.subscribe().wait_for(|is_holding| !is_holding).await?;
                } else if let Some(fault) = fault {
                    if fault.is_applied {
                        connection.send(request, &inner).await?;
                    }
                    if fault.effect == Effect::Kill {
                        connection.killed.notify_one();
                        std::future::pending::<()>().await;
                    }
                    return Err(BoxError::from("the connection was reset"));
                }
                let watched = has_parameter(&request, "watch=true").then(|| Arc::clone(&connection));
                let delay = move |frame| {
                    let watched = watched.clone();
                    async move {
                        if let Some(connection) = watched {
                            connection.wait_for_watches().await;
                        }
                        frame
                    }
                };
                let response = connection.send(request, &inner).await?;
                Ok(response.map(|body| StreamBody::new(BodyStream::new(body).then(delay).boxed())))
            }
        });
        Client::new(service, "default")
    }
}

fn is_write(request: &Request<Body>) -> bool {
    request.method() != Method::GET && !has_parameter(request, "dryRun")
}

fn has_parameter(request: &Request<Body>, parameter: &str) -> bool {
    request.uri().query().is_some_and(|query| query.contains(parameter))
}

/// Runs an operator for all namespaces, and another one after each kill. Never returns.
pub(super) async fn run(namespaces: Namespaces, connection: Arc<Connection>, bug: Option<PlantedBug>) {
    let mut settings = operator_settings();
    // Nothing here would enforce them.
    (settings.omitted.disruption_budgets, settings.omitted.network_policies) = (true, true);
    loop {
        let mut kafka = WireKafka::new(Box::new(LocalBroker { namespaces: namespaces.clone() }));
        if bug == Some(PlantedBug::LongSettingSent) {
            kafka.planted.bug = Some(odradek_plan::planted::PlantedBug::RequestErrorShared);
        }
        let client = api_client::guard(connection.client(namespaces.client.clone()), Planted { bug });
        let mut context = Context::new(client, Arc::new(kafka), settings.clone(), Metrics::default(), "test");
        context.planted.bug = bug;
        context.successor_wait = Duration::from_secs(2);
        let context = Arc::new(context);
        let scopes = namespaces.all().into_iter().map(|namespace| Scope::Namespace(namespaces.name(namespace)));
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
}

impl LocalBroker {
    fn place(&self, cluster: &ClusterKey) -> Namespace {
        if cluster.namespace == self.namespaces.name(Namespace::Home) { Namespace::Home } else { Namespace::Tenant }
    }
}

impl Addresses for LocalBroker {
    fn bootstrap(&self, cluster: &ClusterKey) -> String {
        format!("{}:9090", self.namespaces.address(self.place(cluster), 0))
    }

    fn private(&self, cluster: &ClusterKey, _: i32) -> String {
        self.bootstrap(cluster)
    }

    /// Checks no names, since the certificate has only those of Services.
    fn certificate<'a>(&'a self, cluster: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
        Box::pin(async move {
            let secrets = self.namespaces.of(Kind::Secret, self.place(cluster));
            let own = secrets.get(&names::operator_certificate(&cluster.name)).await.ok().flatten().unwrap_or_default();
            let trust = secrets.get(&names::private_trust(&cluster.name)).await.ok().flatten().unwrap_or_default();
            let (certificate, key) = (file(&own, "tls.crt").into(), file(&own, "tls.key").into());
            let files = TlsFiles { certificate, key, client_ca: Some(file(&trust, "ca.crt").into()) };
            TlsClient::new(&files, false).map_err(|error| error.to_string())
        })
    }
}
