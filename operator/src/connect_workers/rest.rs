// SPDX-License-Identifier: Apache-2.0
//! The client of a worker's REST API, with mutual TLS. The worker forwards changes to the leader of its group.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use odradek_crds::connect::PluginStatus;
use odradek_crds::connector::{INVALID_CONFIG, TargetState};
use odradek_http::{HttpClient, Method, PendingResponse, StatusCode, header};
use odradek_plan::connector::redaction::Redactor;
use odradek_plan::connector::requests::Request;
use odradek_plan::connector::workers::{ErrorMessage, ObservedConnector};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::wire::TlsClient;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::budget::Charge;
use crate::api_client::measure;

/// Reason if no worker responds.
pub(super) const WORKERS_UNAVAILABLE: &str = "WorkersUnavailable";

/// Timeout of a read. A worker responds from memory, without its plugins, its group or the brokers.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a change. A plugin that cannot reach its database usually says so after 30 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum size of a list: 1,000 stack traces of 8 kB.
const MAX_LIST_BYTES: usize = 8 << 20;
/// Maximum size of the list of connector classes: 2,000 entries of 128 bytes.
const MAX_PLUGINS_BYTES: usize = 256 << 10;
/// Maximum size of one connector's settings as JSON. They fit into a record of 1 MiB.
const MAX_INFO_BYTES: usize = 2 << 20;
/// Size that one connector's status may always have: 512 running tasks of 256 bytes.
const MIN_STATUS_BYTES: usize = 128 << 10;
/// Maximum size that is read of an error or of the response to a change: four times the longest message that is shown.
const MAX_MESSAGE_BYTES: usize = 32 << 10;
/// Time to read the entries of a list separately: 1,000 requests of 10 ms. The remaining entries stay unknown.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(10);

/// Connectors by name.
type Connectors = BTreeMap<String, ObservedConnector>;

/// The body of a response.
struct Body {
    bytes: Vec<u8>,
    charge: Charge,
}

/// Why a request has failed. Without `Debug` and `Display`, since a worker's message can quote a Secret.
pub(super) enum RestError {
    /// There is no usable response. The text quotes nothing from the worker.
    NoResponse(String),
    /// The response exceeds its maximum size, or the memory that is left for the namespace.
    TooLarge,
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
            Self::TooLarge => (
                WORKERS_UNAVAILABLE,
                "the responses of the workers in this namespace need more memory than the operator can spare; reduce \
                 the number or the size of the connectors"
                    .to_owned(),
            ),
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
    /// Covers all values that the connection has returned. Keep it as long as these values.
    pub(super) charge: Charge,
    client: HttpClient,
}

impl Connection {
    pub(super) fn new(worker: Worker, charge: Charge) -> Self {
        // `send` enforces the timeouts, which depend on the method.
        let client = HttpClient::direct(Some(worker.tls.client_config()), 2 * CHANGE_TIMEOUT);
        Self { worker, charge, client }
    }

    /// The names of all connectors.
    pub(super) async fn names(&mut self) -> Result<Vec<String>, RestError> {
        self.get("/connectors", MAX_LIST_BYTES).await
    }

    /// All connectors, without their topics. If a list is too large, its entries are read separately, so that one
    /// connector cannot hide the others.
    pub(super) async fn connectors(&mut self, names: Vec<String>) -> Result<Connectors, RestError> {
        // Two lists, since one with states omits a connector whose first start has not ended.
        let mut connectors = match self.get::<Connectors>("/connectors?expand=info", MAX_LIST_BYTES).await {
            Ok(mut listed) => {
                // The others were deleted during the request.
                listed.retain(|_, connector| connector.info.is_some());
                listed
            }
            Err(RestError::TooLarge) => self.read_each_info(names).await?,
            Err(error) => return Err(error),
        };
        match self.get::<Connectors>("/connectors?expand=status", MAX_LIST_BYTES).await {
            Ok(mut states) => {
                for (name, connector) in &mut connectors {
                    connector.status = states.remove(name).and_then(|found| found.status);
                }
            }
            Err(RestError::TooLarge) => self.read_each_status(&mut connectors).await,
            Err(error) => return Err(error),
        }
        Ok(connectors)
    }

    async fn read_each_info(&mut self, names: Vec<String>) -> Result<Connectors, RestError> {
        // The nodes of a B-tree can be half empty.
        if !self.charge.try_grow(2 * names.len() * size_of::<ObservedConnector>()) {
            return Err(RestError::TooLarge);
        }
        let (mut connectors, deadline) = (Connectors::new(), Instant::now() + ENTRIES_TIMEOUT);
        for name in names {
            let mut connector = ObservedConnector::default();
            if Instant::now() < deadline {
                connector.info = self.get(&path(&name, ""), MAX_INFO_BYTES).await.ok();
            }
            connectors.insert(name, connector);
        }
        Ok(connectors)
    }

    async fn read_each_status(&mut self, connectors: &mut Connectors) {
        // Equal shares, so that the first connectors leave memory for the last ones.
        let max_bytes = (MAX_LIST_BYTES / connectors.len().max(1)).max(MIN_STATUS_BYTES);
        let deadline = Instant::now() + ENTRIES_TIMEOUT;
        for (name, connector) in connectors {
            if Instant::now() >= deadline {
                connector.is_status_unreadable = true;
                continue;
            }
            match self.get(&path(name, "/status"), max_bytes).await {
                Ok(status) => connector.status = Some(status),
                // No worker has started the connector yet.
                Err(RestError::Refused(StatusCode::NOT_FOUND, _)) => {}
                Err(_) => connector.is_status_unreadable = true,
            }
        }
    }

    /// The connector classes, sorted.
    pub(super) async fn plugins(&mut self) -> Result<Vec<PluginStatus>, RestError> {
        let mut plugins: Vec<PluginStatus> = self.get("/connector-plugins", MAX_PLUGINS_BYTES).await?;
        plugins.sort_by(|one, other| (&one.class, &one.version).cmp(&(&other.class, &other.version)));
        Ok(plugins)
    }

    /// The topics of a connector, sorted; `None` after an error, as with `topic.tracking.enable=false`.
    pub(super) async fn topics(&mut self, name: &str) -> Option<Vec<String>> {
        let mut found: Connectors = self.get(&path(name, "/topics"), MAX_LIST_BYTES).await.ok()?;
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
        self.send(method, &path, body, MAX_MESSAGE_BYTES).await.map(drop)
    }

    async fn get<T: DeserializeOwned>(&mut self, path: &str, max_bytes: usize) -> Result<T, RestError> {
        let body = self.send(Method::GET, path, None, max_bytes).await?.ok_or(RestError::TooLarge)?;
        if !self.charge.try_grow(measure(&body.bytes).memory_as_structs()) {
            return Err(RestError::TooLarge);
        }
        // The parser's error would quote the body.
        serde_json::from_slice(&body.bytes).map_err(|_| {
            RestError::NoResponse(format!("worker {} returned an unknown format for {path}", self.worker.pod))
        })
    }

    /// Returns `None` if the request has succeeded, but its response is too large. A change thus needs no free memory.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        max_bytes: usize,
    ) -> Result<Option<Body>, RestError> {
        let limit = if method == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        let response = timeout(limit, Box::pin(self.exchange(method, path, body, max_bytes))).await;
        let failed = |problem: String| RestError::NoResponse(format!("worker {} {problem}", self.worker.pod));
        let (code, body) = response
            .map_err(|_| failed(format!("has not responded within {limit:?}")))?
            .map_err(|error| failed(format!("cannot be queried: {error}")))?;
        if code.is_success() {
            return Ok(body);
        }
        let message = match body {
            Some(body) => serde_json::from_slice::<ErrorMessage>(&body.bytes).ok().map(|error| error.message),
            None => Some("(the message is too long; see the log of the worker)".to_owned()),
        };
        Err(RestError::Refused(code, message))
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        max_bytes: usize,
    ) -> Result<(StatusCode, Option<Body>), String> {
        let is_repeatable = method.is_safe();
        let request = odradek_http::Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", self.worker.address))
            .header(header::HOST, &self.worker.host)
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.map(|body| Bytes::from(body.to_string())).unwrap_or_default())
            .map_err(|error| error.to_string())?;
        let response = self.client.start(request, is_repeatable).await.map_err(|error| error.reason().to_owned())?;
        let code = response.status();
        let max_bytes = if code.is_success() { max_bytes } else { MAX_MESSAGE_BYTES };
        Ok((code, self.read_body(response, max_bytes).await?))
    }

    /// Charges the buffer before it grows. Returns `None` if the body exceeds `max_bytes` or the budget.
    async fn read_body(&self, mut response: PendingResponse<'_>, max_bytes: usize) -> Result<Option<Body>, String> {
        let mut body = Body { bytes: Vec::new(), charge: self.charge.sibling() };
        while let Some(chunk) = response.next_chunk().await.map_err(|error| error.reason().to_owned())? {
            let length = body.bytes.len() + chunk.len();
            let capacity = length.next_power_of_two().min(max_bytes);
            if length > max_bytes || !body.charge.try_grow(capacity.saturating_sub(body.bytes.capacity())) {
                return Ok(None);
            }
            body.bytes.reserve_exact(capacity - body.bytes.len());
            body.bytes.extend_from_slice(&chunk);
        }
        Ok(Some(body))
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
