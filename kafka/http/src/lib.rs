// SPDX-License-Identifier: Apache-2.0
//! The HTTP client of all our programs: reqwest, with HTTP/1.1 and the caller's TLS settings.
//!
//! Choose [`HttpClient::external`] for a server that the user names, such as an OAuth provider. It obeys `HTTPS_PROXY`,
//! `HTTP_PROXY` and `NO_PROXY`. Choose [`HttpClient::direct`] for a server of our own cluster, which is never reached
//! through a proxy.
//!
//! Every request has a deadline or, if it is streamed, a timeout of its caller, and every response that is held in memory has a maximum size. The client follows no
//! redirect, so it never sends credentials to a server that the caller has not named. It does not send the user and
//! the password of a URL either. Its errors name the URL and the cause, without the URL's user, password and query.
//!
//! The crate must not depend on Kafka's protocol, and reads no certificates from files.

mod proxy;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
pub use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Limited};
pub use reqwest::Url;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use thiserror::Error;
use tokio::time::{Instant, timeout_at};
use tower::BoxError;
use tower::util::MapResultLayer;

use proxy::Proxies;
pub use proxy::{InvalidProxy, proxy_server};

/// An idle connection is not used after this time. Servers close theirs after 5 s or more, and a request that crosses
/// the close has an unknown outcome.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Idle connections of a client to one server. More requests at a time open connections that are not kept.
const MAX_IDLE_CONNECTIONS: usize = 16;
/// Lets reqwest's timeout for connecting expire before the deadline of the request. Only reqwest's error proves that
/// the request was not sent.
const CONNECT_GRACE: Duration = Duration::from_millis(50);
/// The timeout of a streamed request, which its caller ends much sooner unless the transfer proceeds.
const STREAMING_TIMEOUT: Duration = Duration::from_hours(24);

/// Why a request got no complete response.
#[derive(Debug, Error)]
#[error("request to {target} failed: {reason}")]
pub struct HttpError {
    /// The [`printable`] URL, and the proxy if there is one.
    target: String,
    reason: String,
    was_sent: bool,
}

impl HttpError {
    /// Whether the server may have received the request.
    pub fn was_sent(&self) -> bool {
        self.was_sent
    }

    /// The cause alone, for callers that must not show the path of the URL.
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

/// The URL without user, password and query, which may be secret.
pub fn printable(url: &Uri) -> String {
    let server = url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default();
    format!("{}://{server}{}", url.scheme_str().unwrap_or_default(), url.path())
}

/// TLS settings that trust these authorities, and present no client certificate.
pub fn trusting(authorities: RootCertStore) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("the provider supports TLS 1.2 and 1.3");
    Arc::new(builder.with_root_certificates(authorities).with_no_client_auth())
}

/// Sends requests, and reuses their connections. Clones share the idle connections.
#[derive(Clone, Debug)]
pub struct HttpClient {
    tls: Option<Arc<ClientConfig>>,
    proxies: Proxies,
    timeout: Duration,
    connect_timeout: Duration,
    pool: Arc<Pool>,
}

#[derive(Debug, Default)]
struct Pool {
    /// Built for the first request, so that a process that sends none does not load reqwest's code.
    client: OnceLock<reqwest::Client>,
    /// Before the first response there are no idle connections.
    has_had_response: AtomicBool,
}

/// Ends the connection of a probe before reqwest can write a request to it.
#[derive(Debug, Error)]
#[error("the server accepts connections")]
struct Connected;

impl HttpClient {
    /// A client that never uses a proxy. The scheme `https` needs `tls`. `timeout` is for one request, including the
    /// connection and the whole response.
    pub fn direct(tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Self {
        Self { tls, proxies: Proxies::None, timeout, connect_timeout: timeout, pool: Arc::default() }
    }

    /// As [`Self::direct`], but uses the proxy that the environment names for a URL ([`proxy_server`]).
    pub fn external(tls: Option<Arc<ClientConfig>>, timeout: Duration) -> Self {
        Self { proxies: Proxies::Environment, ..Self::direct(tls, timeout) }
    }

    /// Sets a shorter timeout for opening a connection, including DNS, a proxy's tunnel and the TLS handshake.
    #[must_use]
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, pool: Arc::default(), ..self }
    }

    /// Turns this client into one that never uses a proxy.
    #[must_use]
    pub fn without_proxy(self) -> Self {
        Self { proxies: Proxies::None, pool: Arc::default(), ..self }
    }

    /// Uses this proxy in place of `HTTPS_PROXY` and `HTTP_PROXY`. Local hosts and those in `NO_PROXY` still bypass it.
    ///
    /// # Errors
    /// Fails if `proxy` is not an `http://` URL.
    pub fn with_proxy(self, proxy: &str) -> Result<Self, InvalidProxy> {
        Ok(Self { proxies: Proxies::configured(proxy)?, pool: Arc::default(), ..self })
    }

    /// Checks that this client can send a request to `uri`. A server that forwards its callers' URLs calls this first, so
    /// that it does not take an unusable URL for a failure of the peer.
    ///
    /// # Errors
    /// Returns the reason if the URL is unusable for this client.
    pub fn check_url(&self, uri: &Uri) -> Result<(), String> {
        self.check(uri).map(drop)
    }

    /// Sends a request with an absolute URL, and reads a response of any status. Only a request with a safe method,
    /// such as GET, can arrive twice.
    ///
    /// # Errors
    /// Fails if the URL or its proxy's environment variable is invalid, the connection fails, the timeout expires, or
    /// the body is larger than `max_bytes`.
    pub async fn send(&self, request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
        let is_repeatable = request.method().is_safe();
        self.start(request, is_repeatable).await?.read(max_bytes).await
    }

    /// As [`Self::send`], up to the head of the response. Only a request that `is_repeatable` can arrive twice.
    ///
    /// # Errors
    /// Fails if the URL or the variable of its proxy is invalid, the connection fails, or the timeout expires.
    pub async fn start(&self, request: Request<Bytes>, is_repeatable: bool) -> Result<PendingResponse<'_>, HttpError> {
        self.start_with(&request, reqwest::Body::from, is_repeatable, self.timeout).await
    }

    /// As [`Self::start`], for a body of several buffers, which are not joined first. The request is never repeated.
    ///
    /// A large body may take any time on a slow link, so the caller has to end a request that makes no progress. `on_sent` is
    /// called whenever the connection takes a buffer. The client's timeout only ends a connection whose peer accepts nothing.
    ///
    /// # Errors
    /// Fails if the URL or the variable of its proxy is invalid, the connection fails, or the timeout expires.
    pub async fn start_streaming<B>(
        &self,
        request: &Request<B>,
        on_sent: impl Fn() + Clone + Send + Sync + 'static,
    ) -> Result<PendingResponse<'_>, HttpError>
    where
        B: BodyExt<Data = Bytes> + Clone + Send + Sync + 'static,
        B::Error: Error + Send + Sync,
    {
        let into_body = move |body: B| {
            let on_sent = on_sent.clone();
            reqwest::Body::wrap(body.inspect_frame(move |_| on_sent()))
        };
        self.start_with(request, into_body, false, STREAMING_TIMEOUT).await
    }

    async fn start_with<B: Clone>(
        &self,
        request: &Request<B>,
        into_body: impl Fn(B) -> reqwest::Body,
        is_repeatable: bool,
        timeout: Duration,
    ) -> Result<PendingResponse<'_>, HttpError> {
        let (uri, deadline) = (request.uri().clone(), Instant::now() + timeout);
        let url = self.check(&uri).map_err(|reason| self.error(&uri, reason, false))?;
        let exchange = Box::pin(self.exchange(request, into_body, &url, is_repeatable));
        match timeout_at(deadline + CONNECT_GRACE, exchange).await {
            Ok(Ok(response)) => Ok(PendingResponse { client: self, uri, deadline, response }),
            Ok(Err((error, was_sent))) => Err(self.error(&uri, describe(&error), was_sent)),
            Err(_) => Err(self.late(&uri)),
        }
    }

    /// Opens a connection for an absolute URL, and closes it without a request. Through a proxy, a URL with the scheme
    /// `http` tests only the connection to the proxy.
    ///
    /// # Errors
    /// Fails if the URL or its proxy's environment variable is invalid, or if no connection can be opened in time.
    pub async fn probe(&self, uri: &Uri) -> Result<(), HttpError> {
        fn disconnect<T>(connection: Result<T, BoxError>) -> Result<T, BoxError> {
            connection.and(Err(Connected.into()))
        }
        let url = self.check(uri).map_err(|reason| self.error(uri, reason, false))?;
        let client = build(self.builder().connector_layer(MapResultLayer::new(disconnect)));
        match client.head(url).send().await {
            Err(error) if !causes(&error).any(<dyn Error>::is::<Connected>) => {
                Err(self.error(uri, describe(&error), false))
            }
            _ => Ok(()),
        }
    }

    /// The error says whether the server may have received the request.
    async fn exchange<B: Clone>(
        &self,
        request: &Request<B>,
        into_body: impl Fn(B) -> reqwest::Body,
        url: &Url,
        is_repeatable: bool,
    ) -> Result<reqwest::Response, (reqwest::Error, bool)> {
        let send = |client: &reqwest::Client| {
            let builder = client.request(request.method().clone(), url.clone());
            builder.headers(request.headers().clone()).body(into_body(request.body().clone())).send()
        };
        let may_be_reused = self.pool.has_had_response.load(Ordering::Relaxed);
        // If an idle connection closes before any part of the request is written, reqwest itself takes another one.
        let response = match send(self.pool.client.get_or_init(|| build(self.builder()))).await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return Err((error, false)),
            // The server may have closed an idle connection while the request was on its way. A new client has none.
            Err(_) if is_repeatable && may_be_reused => {
                send(&build(self.builder())).await.map_err(|error| (error, true))?
            }
            Err(error) => return Err((error, true)),
        };
        self.pool.has_had_response.store(true, Ordering::Relaxed);
        Ok(response)
    }

    fn builder(&self) -> reqwest::ClientBuilder {
        // Without settings of ours, reqwest would trust the authorities of the system.
        let mut tls = Arc::unwrap_or_clone(self.tls.clone().unwrap_or_else(|| trusting(RootCertStore::empty())));
        // Each connection proves the current certificates.
        tls.resumption = Resumption::disabled();
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .http1_only()
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .connect_timeout(self.connect_timeout)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
            .no_proxy();
        // By default reqwest gives up on a server that reads nothing for 30 s, even if the request has more time. Without
        // any limit, the connection would keep its socket and the unsent body after the request has timed out.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(self.timeout.saturating_add(Duration::from_secs(1)));
        match self.proxies.clone() {
            Proxies::None => builder,
            // `check` has rejected the request if the variable is invalid.
            proxies => builder.proxy(reqwest::Proxy::custom(move |url| proxies.url_for(url).ok().flatten())),
        }
    }

    /// Converts a URL for reqwest, or says why this client cannot use it.
    fn check(&self, uri: &Uri) -> Result<Url, String> {
        match uri.scheme_str() {
            Some("https") if self.tls.is_none() => return Err("no authority is trusted".to_owned()),
            Some("http" | "https") => {}
            _ => return Err("the URL must begin with https:// or http://".to_owned()),
        }
        // reqwest reads a URL as browsers do. It resolves `..` and takes a backslash for a slash, so a request about
        // the subject `..` or `a\b` would reach another resource.
        let is_dots = |segment: &str| matches!(segment.to_ascii_lowercase().replace("%2e", ".").as_str(), "." | "..");
        if uri.path().split('/').any(is_dots) {
            return Err("the path must not contain the segment `.` or `..`".to_owned());
        }
        let query = uri.query().map_or_default(|query| format!("?{query}"));
        let url = Url::parse(&(printable(uri).replace('\\', "%5C") + &query)).map_err(|error| error.to_string())?;
        // Escaping can make the URL longer than hyper allows.
        url.as_str().parse::<Uri>().map_err(|error| error.to_string())?;
        self.proxies.url_for(&url).map_err(|error| error.to_string())?;
        Ok(url)
    }

    fn late(&self, uri: &Uri) -> HttpError {
        self.error(uri, format!("no complete response within {:?}", self.timeout), true)
    }

    fn error(&self, uri: &Uri, reason: String, was_sent: bool) -> HttpError {
        let url = printable(uri);
        let proxy = Url::parse(&url).ok().and_then(|url| self.proxies.server_for(&url).ok()?);
        let route = proxy.map_or_default(|proxy| format!(" through the proxy {proxy}"));
        HttpError { target: url + &route, reason, was_sent }
    }
}

/// A response whose body is not read yet.
#[derive(Debug)]
pub struct PendingResponse<'a> {
    client: &'a HttpClient,
    uri: Uri,
    deadline: Instant,
    response: reqwest::Response,
}

impl PendingResponse<'_> {
    /// The status of the response.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// The headers of the response.
    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// The size of the body in bytes, if the server has announced it.
    pub fn length(&self) -> Option<u64> {
        self.response.content_length()
    }

    /// Reads the whole body into memory.
    ///
    /// # Errors
    /// Fails if the body is larger than `max_bytes`, the connection fails, or the timeout of the request expires.
    pub async fn read(self, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
        let Self { client, uri, deadline, response } = self;
        let (head, body) = Response::<reqwest::Body>::from(response).into_parts();
        let body = timeout_at(deadline, Limited::new(body, max_bytes).collect()).await;
        let body = body.map_err(|_| client.late(&uri))?.map_err(|error| client.error(&uri, describe(&*error), true))?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    /// Reads the next part of the body, or `None` at its end. The caller has to limit the total size.
    ///
    /// # Errors
    /// Fails if the connection fails, or the timeout of the request expires.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        let chunk = timeout_at(self.deadline, self.response.chunk()).await.map_err(|_| self.client.late(&self.uri))?;
        chunk.map_err(|error| self.client.error(&self.uri, describe(&error), true))
    }
}

fn build(builder: reqwest::ClientBuilder) -> reqwest::Client {
    builder.build().expect("reqwest uses our version of rustls, and no other setting can be invalid")
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Joins the causes of an error. Omits reqwest's own text, which contains the whole URL, and hyper's category.
fn describe(error: &(dyn Error + 'static)) -> String {
    let texts = causes(error).filter(|cause| !cause.is::<reqwest::Error>()).map(ToString::to_string);
    let texts: Vec<String> = texts.filter(|text| !text.starts_with("client error (")).collect();
    if texts.is_empty() { "the request is invalid or was cancelled".to_owned() } else { texts.join(": ") }
}
