// SPDX-License-Identifier: Apache-2.0
//! Reads metrics and states from the HTTP port of a broker, a service or the operator.
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::join_all;
use http::{Request, Response, Uri};
use odradek_http::HttpClient;

use super::collector::{Collector, Content};
use crate::connection::system_tls;

/// Prometheus allows a scrape as much time.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of a response: 200,000 series of 160 bytes.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// Collects the metrics of `--metrics-url`.
pub(super) async fn collect(collector: &Collector, urls: &[Uri]) {
    join_all(urls.iter().zip(1..).map(async |(url, number): (&Uri, usize)| {
        let path = format!("metrics/{number}-{}.txt", url.host().unwrap_or_default());
        collector.file(&path, async { successful(&get(url).await?).map(Content::Text) }).await;
    }))
    .await;
}

/// Sends a request without a proxy.
pub(super) async fn get(url: &Uri) -> Result<Response<Bytes>> {
    let tls = (url.scheme_str() == Some("https")).then(system_tls);
    let client = HttpClient::direct(tls.map(|tls| tls.client_config()), SCRAPE_TIMEOUT);
    Ok(client.send(Request::get(url).body(Bytes::new())?, MAX_RESPONSE_BYTES).await?)
}

/// The body of a response that reports no error.
pub(super) fn successful(response: &Response<Bytes>) -> Result<String> {
    let body = String::from_utf8_lossy(response.body());
    // A longer line is left out rather than cut, since the redactor would not recognise half of a secret.
    let reason = body.lines().next().filter(|line| line.len() <= 200).unwrap_or_default();
    ensure!(response.status().is_success(), "the server responded with {}: {reason}", response.status());
    Ok(body.into_owned())
}
