// SPDX-License-Identifier: Apache-2.0
//! Single HTTP requests, such as those to an OAuth provider. Each has its own connection. Does not follow redirects.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::tls::Tls;

/// Timeout of a request, including the connection and the whole response.
const TIMEOUT: Duration = Duration::from_secs(10);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why a request got no complete response.
#[derive(Debug, Error)]
#[error("request to {url} failed: {reason}")]
pub struct HttpError {
    /// See [`printable`].
    url: String,
    reason: String,
}

/// The URL without user, password and query, which may be secret.
pub(crate) fn printable(url: &Uri) -> String {
    format!("{}://{}{}", url.scheme_str().unwrap_or_default(), host_and_port(url), url.path())
}

fn host_and_port(url: &Uri) -> &str {
    url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default()
}

/// Sends a request with an absolute URL, and reads a response of any status with a body of at most `max_bytes`. The
/// scheme `https` needs `tls`. Takes at most 10 s.
pub async fn send(request: Request<Bytes>, tls: Option<&Tls>, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
    let url = request.uri().clone();
    let exchanged = timeout(TIMEOUT, async {
        let (tls, default_port) = match url.scheme_str() {
            Some("https") => (Some(tls.ok_or("no authority is trusted")?), 443),
            Some("http") => (None, 80),
            _ => return Err(Cause::from("the URL must begin with https:// or http://")),
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let socket = TcpStream::connect((host, url.port_u16().unwrap_or(default_port))).await?;
        match tls {
            Some(tls) => exchange(tls.connect(socket, host).await?, request, max_bytes).await,
            None => exchange(socket, request, max_bytes).await,
        }
    });
    let response = exchanged.await.unwrap_or_else(|_| Err(format!("no complete response within {TIMEOUT:?}").into()));
    response.map_err(|cause| HttpError { url: printable(&url), reason: cause.to_string() })
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send,
    request: Request<Bytes>,
    max_bytes: usize,
) -> Result<Response<Bytes>, Cause> {
    let (mut head, body) = request.into_parts();
    head.headers.insert(HOST, HeaderValue::from_str(host_and_port(&head.uri))?);
    head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let exchanged = async move {
        let (head, body) = sender.send_request(Request::from_parts(head, Full::new(body))).await?.into_parts();
        let body = Limited::new(body, max_bytes).collect().await?.to_bytes();
        Ok::<_, Cause>(Response::from_parts(head, body))
    };
    // The connection ends with the exchange.
    tokio::join!(exchanged, connection).0
}
