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
use tokio::time::{Instant, timeout, timeout_at};

use super::budget::Charge;
use super::slow_reads::SlowReads;
use crate::api_client::measure;
use crate::planted::{Planted, PlantedBug};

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
/// Time of a poll for the topics of all connectors. Each request takes a few milliseconds.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(2);
/// Memory after which a poll asks for no more topics: 50,000 names of 60 bytes.
const MAX_TOPICS_BYTES: usize = 4 << 20;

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

    /// All connectors. If a list is too large, too slow or fails otherwise, its entries are read separately, so that one
    /// connector cannot hide the others.
    pub(super) async fn connectors(
        &mut self,
        names: Vec<String>,
        slow: &mut SlowReads,
        planted: Planted,
    ) -> Result<Connectors, RestError> {
        // Two lists, since one with states omits a connector whose first start has not ended.
        let mut connectors = match self.list("info", planted).await? {
            Some(mut listed) => {
                // The others were deleted during the request.
                listed.retain(|_, connector| connector.info.is_some());
                listed
            }
            None => self.read_each_info(names, slow).await?,
        };
        match self.list("status", planted).await? {
            Some(mut states) => {
                for (name, connector) in &mut connectors {
                    connector.status = states.remove(name).and_then(|found| found.status);
                }
            }
            None => self.read_each_status(&mut connectors, slow).await,
        }
        self.read_each_topics(&mut connectors, slow).await;
        Ok(connectors)
    }

    /// Lists this part of all connectors; `None` if that fails although the worker responds.
    async fn list(&mut self, part: &str, planted: Planted) -> Result<Option<Connectors>, RestError> {
        match self.get(&format!("/connectors?expand={part}"), MAX_LIST_BYTES).await {
            Ok(listed) => Ok(Some(listed)),
            Err(RestError::TooLarge) => Ok(None),
            Err(error) if planted.has(PlantedBug::SlowListFailsPoll) => Err(error),
            // No connector can slow down the list of names, so it shows whether the worker itself has failed.
            Err(_) => self.send(Method::GET, "/connectors", None, MAX_LIST_BYTES).await.map(|_| None),
        }
    }

    async fn read_each_info(&mut self, names: Vec<String>, slow: &mut SlowReads) -> Result<Connectors, RestError> {
        // The nodes of a B-tree can be half empty.
        if !self.charge.try_grow(2 * names.len() * size_of::<ObservedConnector>()) {
            return Err(RestError::TooLarge);
        }
        let mut connectors: Connectors = names.into_iter().map(|name| (name, ObservedConnector::default())).collect();
        let deadline = Instant::now() + ENTRIES_TIMEOUT;
        for (name, connector) in slow.order(&mut connectors, "") {
            connector.info = self.get_entry(name, "", MAX_INFO_BYTES, deadline, slow).await.and_then(Result::ok);
        }
        Ok(connectors)
    }

    async fn read_each_status(&mut self, connectors: &mut Connectors, slow: &mut SlowReads) {
        // Equal shares, so that the first connectors leave memory for the last ones.
        let max_bytes = (MAX_LIST_BYTES / connectors.len().max(1)).max(MIN_STATUS_BYTES);
        let deadline = Instant::now() + ENTRIES_TIMEOUT;
        for (name, connector) in slow.order(connectors, "/status") {
            match self.get_entry(name, "/status", max_bytes, deadline, slow).await {
                Some(Ok(status)) => connector.status = Some(status),
                // No worker has started the connector yet.
                Some(Err(RestError::Refused(StatusCode::NOT_FOUND, _))) => {}
                Some(Err(_)) | None => connector.is_status_unreadable = true,
            }
        }
    }

    /// A connector keeps the topics in its status if they are not read, as with `topic.tracking.enable=false`.
    async fn read_each_topics(&mut self, connectors: &mut Connectors, slow: &mut SlowReads) {
        let (deadline, mut bytes) = (Instant::now() + TOPICS_TIMEOUT, 0);
        for (name, connector) in slow.order(connectors, "/topics") {
            let found = self.get_entry::<Connectors>(name, "/topics", MAX_LIST_BYTES, deadline, slow).await;
            let Some(mut topics) = found.and_then(|found| found.ok()?.remove(name)?.topics) else { continue };
            topics.sort();
            bytes += topics.iter().map(|topic| size_of::<String>() + topic.len()).sum::<usize>();
            connector.topics = Some(topics);
            if bytes > MAX_TOPICS_BYTES {
                slow.add(name, "/topics");
                break;
            }
        }
    }

    /// Reads a part of one connector, and notes whether that was slow; `None` after the deadline.
    async fn get_entry<T: DeserializeOwned>(
        &mut self,
        name: &str,
        part: &str,
        max_bytes: usize,
        deadline: Instant,
        slow: &mut SlowReads,
    ) -> Option<Result<T, RestError>> {
        let begun = Instant::now();
        if begun >= deadline {
            return None;
        }
        let result = timeout_at(deadline, self.get(&path(name, part), max_bytes)).await.ok();
        slow.record(name, part, begun.elapsed());
        result
    }

    /// The connector classes, sorted.
    pub(super) async fn plugins(&mut self) -> Result<Vec<PluginStatus>, RestError> {
        let mut plugins: Vec<PluginStatus> = self.get("/connector-plugins", MAX_PLUGINS_BYTES).await?;
        plugins.sort_by(|one, other| (&one.class, &one.version).cmp(&(&other.class, &other.version)));
        Ok(plugins)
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
            .body(body.map_or_default(|body| Bytes::from(body.to_string())))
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
