// SPDX-License-Identifier: Apache-2.0
//! The client of a worker's REST API, with mutual TLS. The worker forwards changes to the leader of its group.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use odradek_crds::connect::PluginStatus;
use odradek_crds::connector::{INVALID_CONFIG, TargetState};
use odradek_http::{HttpClient, Method, StatusCode, header};
use odradek_plan::connector::redaction::Redactor;
use odradek_plan::connector::requests::Request;
use odradek_plan::connector::workers::{ErrorMessage, ObservedConnector, parse};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::wire::TlsClient;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

/// Reason if no worker responds.
pub(super) const WORKERS_UNAVAILABLE: &str = "WorkersUnavailable";

/// Timeout of a read. A worker responds from memory, without its plugins, its group or the brokers.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a change. A plugin that cannot reach its database usually says so after 30 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum size of a list: 1,000 stack traces of 8 kB.
const MAX_LIST_BYTES: usize = 8 << 20;
/// Maximum size of the response to a change. It repeats the settings, which fit into a record of 1 MiB.
const MAX_CHANGE_BYTES: usize = 2 << 20;

/// Why a request has failed. Without `Debug` and `Display`, since a worker's message can quote a Secret.
pub(super) enum RestError {
    /// There is no usable response. The text quotes nothing from the worker.
    NoResponse(String),
    /// The worker has returned an error; without a message if that is not JSON.
    Refused(StatusCode, Option<String>),
}

impl RestError {
    /// The failure for a condition. `has_settings` says whether the request had settings to validate.
    pub(super) fn explain(&self, has_settings: bool, redactor: &Redactor) -> PhaseFailure {
        let (reason, message) = match self {
            Self::NoResponse(cause) if has_settings => (
                WORKERS_UNAVAILABLE,
                format!("{cause}; check the workers, and whether they reach the addresses in spec.config"),
            ),
            Self::NoResponse(cause) => (WORKERS_UNAVAILABLE, format!("{cause}; see the conditions of the Connect")),
            Self::Refused(StatusCode::BAD_REQUEST, Some(text)) if has_settings => {
                // Kafka's last line refers to an endpoint that users do not reach.
                let text = redactor.message(text.split("\nYou can also find").next().unwrap_or_default());
                let next = "correct the settings, or the external system that they refer to";
                (INVALID_CONFIG, format!("spec.config: the workers rejected the settings: {text}; {next}"))
            }
            // Jetty's page for an `Error` of Java, such as `NoClassDefFoundError`.
            Self::Refused(StatusCode::INTERNAL_SERVER_ERROR, None) if has_settings => (
                INVALID_CONFIG,
                "spec.class: the plugin crashes while it validates the settings; see the log of the workers, and check \
                 that the plugin is complete and fits their version of Kafka"
                    .to_owned(),
            ),
            Self::Refused(StatusCode::CONFLICT, _) => ("Rebalancing", "the workers are rebalancing".to_owned()),
            Self::Refused(code, text) => {
                let text = text.as_ref().map_or_else(|| "see its log".to_owned(), |text| redactor.message(text));
                ("WorkersRejected", format!("a worker responds with {code}: {text}"))
            }
        };
        PhaseFailure { reason, message, stalled: reason == INVALID_CONFIG }
    }
}

/// How to reach one worker.
#[derive(Clone)]
pub(super) struct Worker {
    pub(super) pod: String,
    pub(super) address: SocketAddr,
    /// For the header `Host`. Jetty accepts only the names in its certificate.
    pub(super) host: String,
    pub(super) tls: Arc<TlsClient>,
}

/// A connection for requests in a row. The first one opens it.
pub(super) struct Connection {
    pub(super) worker: Worker,
    client: HttpClient,
}

impl Connection {
    pub(super) fn new(worker: Worker) -> Self {
        // `send` enforces the timeouts, which depend on the method.
        let client = HttpClient::direct(Some(worker.tls.client_config()), 2 * CHANGE_TIMEOUT);
        Self { worker, client }
    }

    /// All connectors by name, without their topics.
    pub(super) async fn connectors(&self) -> Result<BTreeMap<String, ObservedConnector>, RestError> {
        // Two lists, since one with states omits a connector whose first start has not ended.
        let mut connectors: BTreeMap<String, ObservedConnector> = self.get("/connectors?expand=info").await?;
        let mut states: BTreeMap<String, ObservedConnector> = self.get("/connectors?expand=status").await?;
        connectors.retain(|_, connector| connector.info.is_some());
        for (name, connector) in &mut connectors {
            connector.status = states.remove(name).and_then(|found| found.status);
        }
        Ok(connectors)
    }

    /// The connector classes, sorted.
    pub(super) async fn plugins(&self) -> Result<Vec<PluginStatus>, RestError> {
        let mut plugins: Vec<PluginStatus> = self.get("/connector-plugins").await?;
        plugins.sort_by(|one, other| (&one.class, &one.version).cmp(&(&other.class, &other.version)));
        Ok(plugins)
    }

    /// The topics of a connector, sorted; `None` after an error, as with `topic.tracking.enable=false`.
    pub(super) async fn topics(&self, name: &str) -> Option<Vec<String>> {
        let mut found: BTreeMap<String, ObservedConnector> = self.get(&path(name, "/topics")).await.ok()?;
        let mut topics = found.remove(name)?.topics?;
        topics.sort();
        Some(topics)
    }

    /// Sends a change, and closes the connection.
    pub(super) async fn change(self, name: &str, request: Request<'_>) -> Result<(), RestError> {
        let (method, path, body) = match request {
            Request::Create(settings, state) => {
                let state = format!("{state:?}").to_uppercase();
                let body = json!({"name": name, "config": settings, "initial_state": state});
                (Method::POST, "/connectors".to_owned(), Some(body))
            }
            Request::Configure(settings) => (Method::PUT, path(name, "/config"), Some(json!(settings))),
            Request::SetState(TargetState::Running) => (Method::PUT, path(name, "/resume"), None),
            Request::SetState(TargetState::Paused) => (Method::PUT, path(name, "/pause"), None),
            Request::SetState(TargetState::Stopped) => (Method::PUT, path(name, "/stop"), None),
            Request::Restart => (Method::POST, path(name, "/restart?includeTasks=true"), None),
            Request::RestartFailed => (Method::POST, path(name, "/restart?includeTasks=true&onlyFailed=true"), None),
            Request::Delete => (Method::DELETE, path(name, ""), None),
        };
        self.send(method, &path, body).await.map(drop)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RestError> {
        let body = self.send(Method::GET, path, None).await?;
        parse(&body).ok_or_else(|| {
            RestError::NoResponse(format!(
                "worker {} returned an unknown format or too many values for {path}",
                self.worker.pod
            ))
        })
    }

    async fn send(&self, method: Method, path: &str, body: Option<Value>) -> Result<Bytes, RestError> {
        let limit = if method == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        let response = timeout(limit, Box::pin(self.exchange(method, path, body))).await;
        let failed = |problem: String| RestError::NoResponse(format!("worker {} {problem}", self.worker.pod));
        let (code, body) = response
            .map_err(|_| failed(format!("has not responded within {limit:?}")))?
            .map_err(|error| failed(format!("cannot be queried: {error}")))?;
        if code.is_success() {
            return Ok(body);
        }
        Err(RestError::Refused(code, parse::<ErrorMessage>(&body).map(|error| error.message)))
    }

    async fn exchange(&self, method: Method, path: &str, body: Option<Value>) -> Result<(StatusCode, Bytes), String> {
        let max_bytes = if method == Method::GET { MAX_LIST_BYTES } else { MAX_CHANGE_BYTES };
        let request = odradek_http::Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.worker.address))
            .header(header::HOST, &self.worker.host)
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.map(|body| Bytes::from(body.to_string())).unwrap_or_default())
            .map_err(|error| error.to_string())?;
        let response = self.client.send(request, max_bytes).await.map_err(|error| error.reason().to_owned())?;
        Ok((response.status(), response.into_body()))
    }
}

/// Encodes the name, so that it stays one segment of the path.
fn path(connector: &str, rest: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'_' | b'-' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    format!("/connectors/{}{rest}", connector.bytes().map(encode).collect::<String>())
}
