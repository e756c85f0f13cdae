// SPDX-License-Identifier: Apache-2.0
//! Downloads a URL into a file. Unlike `odradek_client::http`, this client does not hold the response in memory, and it
//! follows redirects and uses proxies.
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use http::header::{HOST, LOCATION, PROXY_AUTHORIZATION, USER_AGENT};
use http::request::Builder;
use http::{Request, Response, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::proxy::Proxy;
use crate::output;

/// Size of a file: several times that of connectors that include the SDK of a cloud.
const MAX_BYTES: u64 = 1 << 30;
/// Time for a file with all attempts: 200 MB at 2 Mbit/s.
const TIMEOUT: Duration = Duration::from_mins(15);
/// Time for DNS and the TCP handshake. Allows for one lost DNS query, which takes 5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without progress. A caching repository may first fetch the file itself; it has the time of all attempts for that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Few, since the status has the error only after the last one. The kubelet then restarts the container.
const MAX_ATTEMPTS: u64 = 3;
/// Downloads from release pages take up to three.
const MAX_REDIRECTS: usize = 10;

/// A failure that another attempt may not have.
#[derive(Debug, Error)]
#[error("{0}; check the address, and that the pods can reach the server and trust its certificate")]
struct Unavailable(String);

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(super) fn parse_url(text: &str) -> Result<Uri> {
    let url = text.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    url.context("not a valid http:// or https:// URL; correct the address")
}

/// Replaces the content of the file. An error has the next step, and of the URLs only their servers.
pub(super) async fn download(url: &Uri, file: &mut File) -> Result<()> {
    let attempts = async {
        for failures in 1..MAX_ATTEMPTS {
            match attempt(url, file).await {
                Err(error) if error.is::<Unavailable>() => output::note(&format!("download failed; retrying: {error}")),
                result => return result,
            }
            sleep(Duration::from_secs(failures)).await;
        }
        attempt(url, file).await
    };
    let late = |_| anyhow!("not complete after {} min; use a faster server", TIMEOUT.as_secs() / 60);
    timeout(TIMEOUT, attempts).await.map_err(late)?
}

async fn attempt(url: &Uri, file: &mut File) -> Result<()> {
    let mut url = url.clone();
    for _ in 0..=MAX_REDIRECTS {
        let proxy = Proxy::of(&url)?;
        let route = proxy.as_ref().map(|proxy| format!(" through the proxy {}", server_of(&proxy.url)));
        let server = format!("{:.300}", server_of(&url) + &route.unwrap_or_default());
        let response = expect_progress(&server, Box::pin(get(&url, proxy.as_ref()))).await?;
        let refusal = format!("{server} responded with {}", response.status());
        match response.status().as_u16() {
            200 => return store(response.into_body(), file, &server).await,
            301..=303 | 307 | 308 => url = redirected(&url, &response).context(refusal)?,
            408 | 429 | 500.. => bail!(Unavailable(refusal)),
            401 | 403 => bail!("{refusal}; use an address without a login, or put the plugin into spec.image"),
            407 => bail!("{refusal}; correct the account in the variable of the proxy"),
            _ => bail!("{refusal}; correct the address"),
        }
    }
    bail!("more than {MAX_REDIRECTS} redirects; use the address of the file itself")
}

async fn expect_progress<T>(server: &str, step: impl Future<Output = Result<T>>) -> Result<T, Unavailable> {
    let late = |_| Err(anyhow!("no response for {} s", IDLE_TIMEOUT.as_secs()));
    let result = timeout(IDLE_TIMEOUT, step).await.unwrap_or_else(late);
    result.map_err(|error| Unavailable(format!("{server}: {:.300}", format!("{error:#}"))))
}

async fn store(mut body: Incoming, file: &mut File, server: &str) -> Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    let mut size: u64 = 0;
    while size.saturating_add(body.size_hint().lower()) <= MAX_BYTES {
        let frame = expect_progress(server, async { Ok(body.frame().await.transpose()?) }).await?;
        let Some(frame) = frame else { return Ok(()) };
        let data = frame.into_data().unwrap_or_default();
        size += data.len() as u64;
        file.write_all(&data).map_err(|error| anyhow!("{error}; free space on the node"))?;
    }
    bail!("it has more than {} GiB; put the plugin into spec.image", MAX_BYTES >> 30)
}

/// Resolves `Location` (RFC 3986, section 5.2).
fn redirected(url: &Uri, response: &Response<Incoming>) -> Result<Uri> {
    let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
    let location = location.context("the response has no valid Location; correct the address")?.replace(' ', "%20");
    let (path, query) = location.split_at(location.find(['?', '#']).unwrap_or(location.len()));
    let scheme = url.scheme_str().unwrap_or_default();
    let next = if path.split('/').next().is_some_and(|first| first.contains(':')) {
        parse_url(&location)
    } else if path.starts_with("//") {
        parse_url(&format!("{scheme}:{location}"))
    } else {
        parse_url(&format!("{scheme}://{}{}{query}", server_of(url), resolve_path(url.path(), path)))
    }?;
    ensure!(is_https(&next) || !is_https(url), "it redirects from HTTPS to HTTP; use the address of the file itself");
    Ok(next)
}

fn resolve_path(base: &str, path: &str) -> String {
    if path.is_empty() {
        return base.to_owned();
    }
    let mut parts: Vec<&str> = if path.starts_with('/') { Vec::new() } else { base.split('/').skip(1).collect() };
    parts.pop();
    for part in path.strip_prefix('/').unwrap_or(path).split('/') {
        match part {
            "." => {}
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

/// The host, and the port if the URL has one.
fn server_of(url: &Uri) -> String {
    url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default().to_owned()
}

fn socket_address(url: &Uri) -> String {
    format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 }))
}

async fn get(url: &Uri, proxy: Option<&Proxy>) -> Result<Response<Incoming>> {
    let connected = TcpStream::connect(socket_address(proxy.map_or(url, |proxy| &proxy.url)));
    let mut stream: Box<dyn Stream> =
        Box::new(timeout(CONNECT_TIMEOUT, connected).await.ok().context("the connection timed out")??);
    let (server, path) = (server_of(url), url.path_and_query().map_or("/", |path| path.as_str()));
    let request = Request::get(path).header(HOST, &server);
    if let Some(proxy) = proxy {
        let authorize = |request: Builder| match &proxy.authorization {
            Some(value) => request.header(PROXY_AUTHORIZATION, value),
            None => request,
        };
        if !is_https(url) {
            return send(stream, authorize(request.uri(format!("http://{server}{path}")))).await;
        }
        let address = socket_address(url);
        let response = send(stream, authorize(Request::connect(&address).header(HOST, &address))).await?;
        ensure!(response.status().is_success(), "the proxy responded with {}", response.status());
        stream = Box::new(TokioIo::new(hyper::upgrade::on(response).await?));
    }
    if is_https(url) {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        stream = Box::new(tls()?.connect(host.try_into()?, stream).await?);
    }
    send(stream, request).await
}

/// Trusts the authorities of the image, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
fn tls() -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    Ok(Arc::new(config.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
        .into())
}

async fn send(stream: Box<dyn Stream>, request: Builder) -> Result<Response<Incoming>> {
    let request = request.header(USER_AGENT, concat!("odradek/", env!("CARGO_PKG_VERSION"))).body(String::new())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The task ends with the response, which gets its errors.
    tokio::spawn(connection.with_upgrades());
    Ok(sender.send_request(request).await?)
}
