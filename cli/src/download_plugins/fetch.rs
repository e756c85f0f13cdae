// SPDX-License-Identifier: Apache-2.0
//! Downloads a URL into a file, with retries and without holding the response in memory.
//!
//! This module follows redirects itself. Each step may need another proxy with its password, and an error has to name
//! the server of the step that failed.
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use odradek_http::header::{LOCATION, USER_AGENT};
use odradek_http::{HttpClient, HttpError, PendingResponse, Request, Url, proxy_server, trusting};
use rustls::RootCertStore;
use thiserror::Error;
use tokio::time::{sleep, timeout};

use crate::output;

/// Size of a file: several times that of connectors that include the SDK of a cloud.
const MAX_BYTES: u64 = 1 << 30;
/// Time for a file with all attempts: 200 MB at 2 Mbit/s.
const TIMEOUT: Duration = Duration::from_mins(15);
/// Time for DNS and the handshakes. Allows for one lost DNS query, which takes 5 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without progress. A caching repository may first fetch the file itself; it has the time of all attempts for that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Few, since the status has the error only after the last one. The kubelet then restarts the container.
const MAX_ATTEMPTS: u64 = 3;
/// Downloads from release pages take up to three.
const MAX_REDIRECTS: usize = 10;
const INVALID_URL: &str = "not a valid http:// or https:// URL; correct the address";

/// A failure that another attempt may not have.
#[derive(Debug, Error)]
#[error("{0}; check the address, and that the pods can reach the server and trust its certificate")]
struct Unavailable(String);

pub(super) fn parse_url(text: &str) -> Result<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https")).context(INVALID_URL)
}

/// Replaces the content of the file. An error has the next step, and of the URLs only their servers.
pub(super) async fn download(url: &Url, file: &mut File) -> Result<()> {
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

async fn attempt(url: &Url, file: &mut File) -> Result<()> {
    let (client, mut url) = (new_client(), url.clone());
    for _ in 0..=MAX_REDIRECTS {
        let route = proxy_server(&url)?.map(|proxy| format!(" through the proxy {proxy}"));
        let server = format!("{:.300}", server_of(&url) + &route.unwrap_or_default());
        let request = Request::get(url.as_str()).header(USER_AGENT, concat!("odradek/", env!("CARGO_PKG_VERSION")));
        let request = request.body(Bytes::new()).ok().context(INVALID_URL)?;
        let response = expect_progress(&server, Box::pin(client.start(request, true))).await?;
        let refusal = format!("{server} responded with {}", response.status());
        match response.status().as_u16() {
            200 => return store(response, file, &server).await,
            301..=303 | 307 | 308 => url = redirected(&url, &response).context(refusal)?,
            408 | 429 | 500.. => bail!(Unavailable(refusal)),
            401 | 403 => bail!("{refusal}; use an address without a login, or put the plugin into spec.image"),
            407 => bail!("{refusal}; correct the account in the variable of the proxy"),
            _ => bail!("{refusal}; correct the address"),
        }
    }
    bail!("more than {MAX_REDIRECTS} redirects; use the address of the file itself")
}

/// Trusts the authorities of the image, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
fn new_client() -> HttpClient {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    // The timeout of the whole download expires first.
    HttpClient::external(Some(trusting(roots)), 2 * TIMEOUT).with_connect_timeout(CONNECT_TIMEOUT)
}

async fn expect_progress<T>(server: &str, step: impl Future<Output = Result<T, HttpError>>) -> Result<T, Unavailable> {
    match timeout(IDLE_TIMEOUT, step).await {
        Ok(result) => result.map_err(|error| Unavailable(format!("{server}: {:.300}", error.reason()))),
        Err(_) => Err(Unavailable(format!("{server}: no response for {} s", IDLE_TIMEOUT.as_secs()))),
    }
}

async fn store(mut response: PendingResponse<'_>, file: &mut File, server: &str) -> Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    let (announced, mut size) = (response.length().unwrap_or(0), 0);
    while announced.max(size) <= MAX_BYTES {
        let Some(data) = expect_progress(server, response.next_chunk()).await? else { return Ok(()) };
        size += data.len() as u64;
        file.write_all(&data).map_err(|error| anyhow!("{error}; free space on the node"))?;
    }
    bail!("it has more than {} GiB; put the plugin into spec.image", MAX_BYTES >> 30)
}

fn redirected(url: &Url, response: &PendingResponse<'_>) -> Result<Url> {
    let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
    let location = location.context("the response has no valid Location; correct the address")?;
    let next = parse_url(url.join(location).ok().context(INVALID_URL)?.as_str())?;
    let is_downgrade = url.scheme() == "https" && next.scheme() != "https";
    ensure!(!is_downgrade, "it redirects from HTTPS to HTTP; use the address of the file itself");
    Ok(next)
}

/// The host, and the port unless it is the default of the scheme.
fn server_of(url: &Url) -> String {
    url.authority().rsplit('@').next().unwrap_or_default().to_owned()
}
