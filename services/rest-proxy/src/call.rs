// SPDX-License-Identifier: Apache-2.0
//! A request that was admitted, as its handler sees it, and the ways to respond.
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, RawPathParams, Request};
use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use odradek_model::TopicName;
use odradek_registry_client::Registry;
use odradek_service::{BodyStream, Caller, Permit, PublicUrl};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::account::Account;
use crate::error::{Api, ApiError};
use crate::proxy::Proxy;
use crate::replicas::{DELIVERY_HEADER, ForwardError, REPLICA_HEADER, ReplicaId};

/// Size of a body without records: offsets of some thousand partitions, which are parsed in a few milliseconds.
const MAX_JSON_BYTES: usize = 256 << 10;
/// Size of a host and a port (RFC 1035). Lists of v3 repeat them in each entry.
const MAX_HOST_BYTES: usize = 253 + 6;
const FORWARDED_HOST: &str = "x-forwarded-host";
const FORWARDED_SCHEME: &str = "x-forwarded-proto";

pub(crate) type Outcome = Result<Response, ApiError>;

/// The result of the checks before the routing, in the extensions of a request.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) account: Arc<Account>,
    pub(crate) caller: Caller,
    pub(crate) uri: Uri,
}

/// In the extensions of a response whose body has a permit.
#[derive(Clone, Copy)]
pub(crate) struct Counted;

/// Has no `Debug`, since the headers have credentials.
pub(crate) struct Call {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) account: Arc<Account>,
    pub(crate) caller: Caller,
    pub(crate) api: Api,
    pub(crate) method: Method,
    /// As the caller has sent it.
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    /// Empty before [`Self::read_body`]. Counts for the account until its last slice is dropped.
    pub(crate) body: Bytes,
    /// The lock only makes the call `Sync`.
    unread: Mutex<Body>,
    parameters: RawPathParams,
}

impl Call {
    pub(crate) fn new(api: Api, parameters: RawPathParams, request: Request) -> Self {
        let (mut head, body) = request.into_parts();
        let Admission { proxy, account, caller, uri } =
            head.extensions.remove().expect("only admitted requests reach a handler");
        let (method, headers, unread) = (head.method, head.headers, Mutex::new(body));
        Self { proxy, account, caller, api, method, uri, headers, body: Bytes::new(), unread, parameters }
    }

    /// The body, for a route that has not read it.
    pub(crate) fn take_stream(&mut self) -> BodyStream {
        BodyStream::new(std::mem::take(self.unread.get_mut()))
    }

    /// Fills [`Self::body`].
    pub(crate) async fn read_body(&mut self) -> Result<(), ApiError> {
        let stream = self.take_stream();
        self.body = self.account.read_body(stream).await?;
        Ok(())
    }

    /// A decoded parameter of the path. Empty if the route has none with this name.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.parameters.iter().find(|(other, _)| *other == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn topic(&self) -> Result<TopicName, ApiError> {
        TopicName::new(self.param("topic"))
            .map_err(|error| ApiError::new(40401, error).context("no topic has this name"))
    }

    pub(crate) fn partition(&self) -> Result<i32, ApiError> {
        let index = self.param("partition").parse().ok().filter(|index| *index >= 0);
        index.ok_or_else(|| ApiError::new(40402, "the partition in the path must be a number from 0"))
    }

    pub(crate) fn query<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        Query::try_from_uri(&self.uri).map(|query| query.0).map_err(|error| ApiError::bad_request(error.body_text()))
    }

    /// `None` also for a value that is not ASCII.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// `Content-Type` in lower case, without parameters. Empty if there is none.
    pub(crate) fn media_type(&self) -> String {
        self.header("content-type")
            .and_then(|value| value.split(';').next())
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
    }

    /// Parses a body without records. An empty one stands for `{}`. Each struct in `T` needs
    /// `deny_unknown_fields`, which a test checks in the OpenAPI document.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        if self.body.len() > MAX_JSON_BYTES {
            return Err(ApiError::new(413, format!("the request is larger than {} KiB", MAX_JSON_BYTES >> 10)));
        }
        let text: &[u8] = if self.body.trim_ascii().is_empty() { b"{}" } else { &self.body };
        serde_json::from_slice(text).map_err(|error| {
            let code = if error.is_data() && self.api != Api::Own { 422 } else { 400 };
            ApiError::new(code, error).context("the body is not the expected JSON")
        })
    }

    /// Scheme and host as the caller sees them. A forged header misleads only its sender.
    pub(crate) fn base_url(&self) -> String {
        let first =
            |name| self.header(name)?.split(',').next().map(str::trim).filter(|text| text.len() <= MAX_HOST_BYTES);
        let host = first(FORWARDED_HOST).or_else(|| first("host")).unwrap_or_default();
        let scheme = first(FORWARDED_SCHEME).unwrap_or(self.proxy.scheme);
        let public = self.proxy.options.public_urls.iter().find(|url| url.has_host(host)).cloned();
        let url: Option<PublicUrl> = public.or_else(|| format!("{scheme}://{host}").parse().ok());
        url.map_or_else(|| format!("{}://localhost", self.proxy.scheme), |url| url.to_string())
    }

    /// Status 200 with the media type of the API.
    pub(crate) fn reply(&self, value: &impl Serialize) -> Outcome {
        let body = serde_json::to_vec(value).map_err(|error| ApiError::new(500, error))?;
        Ok(respond(StatusCode::OK, self.api.media_type(), Bytes::from(body.into_boxed_slice())))
    }

    /// The schema registry, with the caller's credentials.
    pub(crate) fn registry(&self) -> Result<Registry, ApiError> {
        let missing = || ApiError::new(42205, "this format needs a schema registry; start the proxy with --registry");
        let registry = self.proxy.options.registry.as_ref().ok_or_else(missing)?.borrow().clone();
        Ok(match self.caller.sasl() {
            Some(sasl) => registry.for_caller(&self.account.principal, sasl),
            None => registry,
        })
    }

    /// Only the first call asks the brokers.
    pub(crate) async fn cluster_id(&self) -> Result<Arc<str>, ApiError> {
        if let Some(id) = self.proxy.cluster_id.get() {
            return Ok(Arc::clone(id));
        }
        let metadata = Box::pin(async { self.caller.client().await?.metadata(Some(&[])).await }).await?;
        let id = metadata.cluster_id.ok_or_else(|| ApiError::unavailable("the cluster has no id yet; try again"))?;
        Ok(Arc::clone(self.proxy.cluster_id.get_or_init(|| id.as_str().into())))
    }

    /// A session with valid credentials also ends: by its age, or if its account has too many.
    pub(crate) fn session_ended(&self) -> ApiError {
        if self.caller.sasl().is_some_and(odradek_client::Sasl::is_refused) {
            return ApiError::new(40101, "the login is no longer valid");
        }
        ApiError::unavailable("the session has ended; retry")
    }

    /// Completes when the proxy stops or the session ends. Cancel safe.
    pub(crate) async fn interrupted(&self) {
        self.proxy.stopping.run_until_cancelled(self.caller.ended()).await;
    }

    /// Whether another replica has sent the request. A caller can claim that too, so it grants nothing.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.headers.contains_key(REPLICA_HEADER)
    }

    /// Sends this request with `body` to another replica. `wait` is the longest time that its handler takes.
    pub(crate) async fn forward(
        &self,
        to: ReplicaId,
        body: Bytes,
        wait: Duration,
    ) -> Result<Response<Bytes>, ForwardError> {
        if self.is_forwarded() {
            return Err(ForwardError::Refused(ApiError::unavailable("another replica has taken over; try again")));
        }
        let base_url = self.base_url();
        let (scheme, host) = base_url.split_once("://").unwrap_or_default();
        let mut request = Request::builder()
            .method(&self.method)
            .uri(self.uri.path_and_query().map_or("/", PathAndQuery::as_str))
            .header(REPLICA_HEADER, to.to_string())
            .header(FORWARDED_SCHEME, scheme)
            .header(FORWARDED_HOST, host);
        for name in [AUTHORIZATION, CONTENT_TYPE, ACCEPT] {
            for value in self.headers.get_all(&name) {
                request = request.header(&name, value);
            }
        }
        let request = request.body(body).map_err(|error| ForwardError::Refused(ApiError::bad_request(error)))?;
        let response = Box::pin(self.proxy.replicas.forward(to, request, &self.account, wait)).await?;
        self.proxy.metrics.forwarded_requests.inc();
        Ok(response)
    }
}

/// A large body is replaced by 429 if the account has too many unsent bytes.
pub(crate) fn respond(status: StatusCode, media_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// A response that is never replaced. `permit` was acquired for at least its size.
pub(crate) fn respond_counted(
    status: StatusCode,
    media_type: &'static str,
    mut body: Vec<u8>,
    mut permit: Permit,
) -> Response {
    body.shrink_to_fit();
    permit.shrink_to(body.len());
    respond_attached(status, media_type, permit.attach(body.into()))
}

/// As [`respond_counted`], for a body that already has its permit.
pub(crate) fn respond_attached(status: StatusCode, media_type: &'static str, body: Bytes) -> Response {
    let mut response = respond(status, media_type, body);
    response.extensions_mut().insert(Counted);
    response
}

#[expect(clippy::unnecessary_wraps, reason = "the last expression of handlers")]
pub(crate) fn no_content() -> Outcome {
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Passes the result of [`Call::forward`] on to the caller.
pub(crate) fn relay(forwarded: Response<Bytes>) -> Response {
    let (mut head, body) = forwarded.into_parts();
    let mut response = (head.status, Body::from(body)).into_response();
    response.headers_mut().extend(head.headers.remove(CONTENT_TYPE).map(|value| (CONTENT_TYPE, value)));
    if let Some(id) = head.headers.remove(DELIVERY_HEADER) {
        response.headers_mut().insert(DELIVERY_HEADER, id);
    }
    response.extensions_mut().insert(Counted);
    response
}
