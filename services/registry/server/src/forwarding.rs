// SPDX-License-Identifier: Apache-2.0
//! Forwards a write to the leader, with the caller's credentials.
//!
//! Any account that may read the group can join it and claim any address. A request is therefore forwarded only if the
//! elected leader has also announced the same address in the log.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, Method, Request, Response, StatusCode};
use bytes::Bytes;
use odradek_registry::{Error, ErrorCode, MAX_BATCH_BYTES};
use odradek_service::{PeerClient, PeerTls};
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;
use tokio::sync::watch;

use crate::election::Elected;
use crate::log::Log;

/// Marks a forwarded request, which is not forwarded again.
pub(crate) const FORWARD_HEADER: &str = "x-forward";
/// The address of the caller of a forwarded request. The leader cannot verify it.
const CALLER_HEADER: &str = "odradek-caller-address";
/// For whom the caller says that it acts, such as `console 203.0.113.7`. The registry cannot verify it.
const VIA_HEADER: &str = "odradek-via";
/// Clients with this header accept the fields that Confluent's version 8 has added.
pub(crate) const NEW_FIELDS_HEADER: &str = "confluent-accept-unknown-properties";
/// Longer than the leader waits for the brokers, so that its error reaches the caller.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);

/// A request as the caller has sent it.
pub(crate) struct Original {
    pub(crate) address: IpAddr,
    pub(crate) method: Method,
    pub(crate) path_and_query: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Original {
    /// For whom the sender says that it has forwarded the request.
    pub(crate) fn forwarded_for(&self) -> Option<IpAddr> {
        self.headers.get(CALLER_HEADER)?.to_str().ok()?.parse().ok()
    }

    /// For whom the caller says that it acts.
    pub(crate) fn via(&self) -> Option<&str> {
        self.headers.get(VIA_HEADER)?.to_str().ok()
    }
}

pub(crate) struct Forwarder {
    log: Arc<Log>,
    /// `None` for the only instance.
    own_url: Option<Arc<str>>,
    elected: watch::Receiver<Elected>,
    client: PeerClient,
    /// Requests that the leader has answered.
    pub(crate) forwarded: Counter,
}

impl Forwarder {
    pub(crate) fn new(
        log: Arc<Log>,
        own_url: Option<Arc<str>>,
        elected: watch::Receiver<Elected>,
        tls: Option<PeerTls>,
    ) -> Self {
        let client = PeerClient::new(tls, FORWARD_TIMEOUT);
        Self { log, own_url, elected, client, forwarded: Counter::default() }
    }

    /// Whether this instance is elected, or needs no election.
    pub(crate) fn is_elected(&self) -> bool {
        *self.elected.borrow() == self.own_url
    }

    /// The URL of the elected instance, once it has written to the log.
    pub(crate) fn leader(&self) -> Result<Arc<str>, Error> {
        let elected = self.elected.borrow().clone();
        let message = match elected {
            Some(url) if self.log.announced_leader.borrow().as_ref() == Some(&url) => return Ok(url),
            Some(url) => format!("The elected leader {url} has not written to topic {}.", self.log.partition.topic),
            None => "The instances of the registry have not elected a leader.".to_owned(),
        };
        Err(Error::new(ErrorCode::NoLeader, message))
    }

    /// Returns the response of the leader. After [`ErrorCode::NoLeader`] the request may be repeated.
    pub(crate) async fn forward(&self, original: &Original) -> Result<Response<Bytes>, Error> {
        let leader = self.leader()?;
        // A second DELETE would fail, or delete the next `latest`.
        let is_repeatable = original.method != Method::DELETE;
        let failed = |may_repeat: bool, reason: &str| {
            let code = if may_repeat { ErrorCode::NoLeader } else { ErrorCode::Forwarding };
            Error::new(code, format!("Error while forwarding the request to the leader: {reason}"))
        };
        if self.own_url.as_ref().is_some_and(|own| own.starts_with("https:")) && !leader.starts_with("https:") {
            return Err(failed(true, &format!("{leader} has no TLS")));
        }
        let url = format!("{leader}{}", without_dot_segment(&original.path_and_query));
        let mut request = Request::builder().method(&original.method).uri(url).header(FORWARD_HEADER, "true");
        request = request.header(CALLER_HEADER, original.address.to_string());
        for name in [AUTHORIZATION.as_str(), NEW_FIELDS_HEADER, VIA_HEADER] {
            if let Some(value) = original.headers.get(name) {
                request = request.header(name, value);
            }
        }
        let request = request.body(original.body.clone()).map_err(|error| failed(false, &error.to_string()))?;
        // A stopping leader closes idle connections, and a request that crosses the close has an unknown outcome.
        let client = if is_repeatable { self.client.pooled() } else { self.client.unconnected() };
        client.check_url(request.uri()).map_err(|reason| Error::new(ErrorCode::InvalidSubject, reason))?;
        let mut announced = self.log.announced_leader.subscribe();
        let response = tokio::select! {
            biased;
            response = client.send(request, MAX_BATCH_BYTES) => response,
            _ = announced.wait_for(|url| url.as_ref() != Some(&leader)) => {
                return Err(failed(is_repeatable, &format!("{leader} was replaced before it responded")));
            }
        };
        let response = response.map_err(|error| failed(is_repeatable || !error.was_sent(), &error.to_string()))?;
        if response.status() == StatusCode::INTERNAL_SERVER_ERROR
            && serde_json::from_slice(response.body())
                .is_ok_and(|body: Value| body["error_code"] == ErrorCode::NoLeader.number())
        {
            return Err(failed(true, &format!("{leader} has stepped down")));
        }
        self.forwarded.inc();
        Ok(response)
    }
}

/// The HTTP client cannot send the segments `.` and `..`. This spells the default context, and the subjects with these
/// names, with `:.:` instead.
fn without_dot_segment(path_and_query: &str) -> String {
    let Some((kind, rest)) = path_and_query.trim_start_matches('/').split_once('/') else {
        return path_and_query.to_owned();
    };
    let (name, after) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    match (kind, name.to_ascii_lowercase().replace("%2e", ".").as_str()) {
        ("contexts", ".") => format!("/contexts/:.:{after}"),
        ("subjects" | "config" | "mode", name @ ("." | "..")) => format!("/{kind}/:.:{name}{after}"),
        _ => path_and_query.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_or_subject_that_consists_of_dots_is_forwarded_under_its_qualified_name() {
        for (path, forwarded) in [
            ("/contexts/./subjects/a", "/contexts/:.:/subjects/a"),
            ("/subjects/%2E/versions?normalize=true", "/subjects/:.:./versions?normalize=true"),
            ("/config/..", "/config/:.:.."),
            ("/subjects/a.b/versions", "/subjects/a.b/versions"),
            ("/config", "/config"),
        ] {
            assert_eq!(without_dot_segment(path), forwarded);
        }
    }
}
