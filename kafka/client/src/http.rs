// SPDX-License-Identifier: Apache-2.0
//! HTTP/1.1 requests, such as those to an OAuth provider or a schema registry. Does not follow redirects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue};
pub use hyper::{Method, Request, Response, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::tls::Tls;

/// Timeout of [`send`], including the connection and the whole response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// An idle connection is not used after this time. Servers close theirs after 5 s or more, and a request that crosses
/// the close has an unknown outcome.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Idle connections of a client. More requests at a time open connections that are not kept.
const MAX_IDLE_CONNECTIONS: usize = 16;

type Cause = Box<dyn std::error::Error + Send + Sync>;
type Sender = http1::SendRequest<Full<Bytes>>;

/// Why a request got no complete response.
#[derive(Debug, Error)]
#[error("request to {url} failed: {reason}")]
pub struct HttpError {
    /// See [`printable`].
    url: String,
    reason: String,
    was_sent: bool,
}

impl HttpError {
    /// Whether the server may have received the request.
    pub fn was_sent(&self) -> bool {
        self.was_sent
    }
}

/// The URL without user, password and query, which may be secret.
pub(crate) fn printable(url: &Uri) -> String {
    format!("{}{}", origin(url), url.path())
}

fn origin(url: &Uri) -> String {
    format!("{}://{}", url.scheme_str().unwrap_or_default(), host_and_port(url))
}

fn host_and_port(url: &Uri) -> &str {
    url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default()
}

/// As [`HttpClient::send`], on a connection of its own. Takes at most 10 s.
pub async fn send(request: Request<Bytes>, tls: Option<&Tls>, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
    HttpClient::new(tls.cloned(), TIMEOUT).send(request, max_bytes).await
}

/// Sends requests, and reuses their connections. Clones share the idle connections.
#[derive(Clone, Debug)]
pub struct HttpClient {
    tls: Option<Tls>,
    server_name: Option<String>,
    timeout: Duration,
    idle: Arc<Mutex<Vec<IdleConnection>>>,
}

#[derive(Debug)]
struct IdleConnection {
    origin: String,
    since: Instant,
    sender: Sender,
}

/// A response whose body is not read yet.
#[derive(Debug)]
pub struct PendingResponse<'a> {
    client: &'a HttpClient,
    url: Uri,
    deadline: Instant,
    sender: Sender,
    response: Response<Incoming>,
}

impl PendingResponse<'_> {
    /// The size of the body in bytes, if the server has announced it.
    pub fn length(&self) -> Option<u64> {
        self.response.body().size_hint().exact()
    }

    /// Reads a body of at most `max_bytes`.
    pub async fn read(self, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
        let Self { client, url, deadline, sender, response } = self;
        let (head, body) = response.into_parts();
        let body = timeout_at(deadline, Limited::new(body, max_bytes).collect()).await;
        let body = client.explain(body.ok(), &url, true)?.to_bytes();
        let mut connections = client.idle.lock();
        if connections.len() < MAX_IDLE_CONNECTIONS {
            connections.push(IdleConnection { origin: origin(&url), since: Instant::now(), sender });
        }
        Ok(Response::from_parts(head, body))
    }
}

impl HttpClient {
    /// The scheme `https` needs `tls`. `timeout` is for one request, including the connection and the whole response.
    pub fn new(tls: Option<Tls>, timeout: Duration) -> Self {
        Self { tls, server_name: None, timeout, idle: Arc::default() }
    }

    /// Expects this name in the certificates of servers, instead of the host of the URL.
    #[must_use]
    pub fn with_server_name(self, name: String) -> Self {
        Self { server_name: Some(name), idle: Arc::default(), ..self }
    }

    /// Sends a request with an absolute URL, and reads a response of any status with a body of at most `max_bytes`.
    pub async fn send(&self, request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
        let is_repeatable = request.method().is_safe();
        self.start(request, is_repeatable).await?.read(max_bytes).await
    }

    /// As [`Self::send`], up to the head of the response. Only a request that `is_repeatable` can arrive twice.
    pub async fn start(&self, request: Request<Bytes>, is_repeatable: bool) -> Result<PendingResponse<'_>, HttpError> {
        let (url, deadline) = (request.uri().clone(), Instant::now() + self.timeout);
        let mut was_sent = false;
        let exchanged = timeout_at(deadline, Box::pin(self.exchange(request, is_repeatable, &mut was_sent))).await;
        let (sender, response) = self.explain(exchanged.ok(), &url, was_sent)?;
        Ok(PendingResponse { client: self, url, deadline, sender, response })
    }

    /// Opens a connection to the server of an absolute URL, and closes it without a request.
    pub async fn probe(&self, url: &Uri) -> Result<(), HttpError> {
        let connected = timeout_at(Instant::now() + self.timeout, Box::pin(self.connect(url))).await;
        self.explain(connected.ok(), url, false).map(drop)
    }

    /// `None` stands for the timeout.
    fn explain<T>(&self, outcome: Option<Result<T, Cause>>, url: &Uri, was_sent: bool) -> Result<T, HttpError> {
        let outcome = outcome.unwrap_or_else(|| Err(format!("no complete response within {:?}", self.timeout).into()));
        outcome.map_err(|cause| HttpError { url: printable(url), reason: cause.to_string(), was_sent })
    }

    async fn exchange(
        &self,
        mut request: Request<Bytes>,
        is_repeatable: bool,
        was_sent: &mut bool,
    ) -> Result<(Sender, Response<Incoming>), Cause> {
        let url = request.uri().clone();
        let origin = origin(&url);
        request.headers_mut().insert(HOST, HeaderValue::from_str(host_and_port(&url))?);
        *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let mut idle = self.take_idle(&origin);
        // At most twice: on an idle connection, which the server may have closed, and on a new one.
        loop {
            let is_reused = idle.is_some();
            let mut sender = match idle.take() {
                Some(sender) => sender,
                None => self.connect(&url).await?,
            };
            if is_reused && sender.ready().await.is_err() {
                continue;
            }
            *was_sent = true;
            match sender.try_send_request(request.clone().map(Full::new)).await {
                Ok(response) => return Ok((sender, response)),
                Err(mut error) => {
                    *was_sent = error.take_message().is_none();
                    if !is_reused || (*was_sent && !is_repeatable) {
                        return Err(error.into_error().into());
                    }
                }
            }
        }
    }

    fn take_idle(&self, origin: &str) -> Option<Sender> {
        let mut connections = self.idle.lock();
        connections.retain(|idle| idle.since.elapsed() < IDLE_TIMEOUT && !idle.sender.is_closed());
        let newest = connections.iter().rposition(|idle| idle.origin == origin)?;
        Some(connections.remove(newest).sender)
    }

    async fn connect(&self, url: &Uri) -> Result<Sender, Cause> {
        let (tls, default_port) = match url.scheme_str() {
            Some("https") => (Some(self.tls.as_ref().ok_or("no authority is trusted")?), 443),
            Some("http") => (None, 80),
            _ => return Err(Cause::from("the URL must begin with https:// or http://")),
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let socket = TcpStream::connect((host, url.port_u16().unwrap_or(default_port))).await?;
        socket.set_nodelay(true)?;
        match tls {
            Some(tls) => handshake(tls.connect(socket, self.server_name.as_deref().unwrap_or(host)).await?).await,
            None => handshake(socket).await,
        }
    }
}

async fn handshake(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Sender, Cause> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the sender and its request are dropped. The request gets the errors.
    tokio::spawn(connection);
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Each of two connections gets two responses with its number, and is closed after its third request.
    async fn serve(listener: TcpListener) {
        for number in 0..2 {
            let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
            let mut lines = BufReader::new(reader).lines();
            for request in 0..3 {
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                if request < 2 {
                    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                    writer.write_all(response.as_bytes()).await.unwrap();
                }
            }
        }
    }

    #[tokio::test]
    async fn connections_are_reused_and_only_safe_requests_are_repeated() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(serve(listener));
        let client = HttpClient::new(None, TIMEOUT);
        let call = |method| client.send(Request::builder().method(method).uri(&url).body(Bytes::new()).unwrap(), 1);
        for connection in ["0", "0", "1", "1"] {
            assert_eq!(call(Method::GET).await.unwrap().body(), connection);
        }
        let error = call(Method::DELETE).await.unwrap_err();
        assert!(error.was_sent() && error.reason.contains("closed"), "{error}");
    }
}
