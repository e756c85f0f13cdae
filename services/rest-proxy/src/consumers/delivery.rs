// SPDX-License-Identifier: Apache-2.0
//! Tells an instance that the response to its last poll was lost, so that it returns those records again.
//!
//! The holder gives each response with records an id. The replica to which the caller is connected watches the
//! connection, and reports that id to the holder if the connection fails. The report needs no login, because the id
//! cannot be guessed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Request};
use axum::response::Response;
use bytes::Bytes;
use odradek_service::{Loss, LossHandler};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::record::random_id;
use crate::account::Account;
use crate::call::Call;
use crate::proxy::Proxy;
use crate::replicas::{DELIVERY_HEADER, ID_PATH, ReplicaId};

/// How often in a row a possibly lost response is sent again. Without this limit, a caller that resets every connection
/// would never advance. A network that loses a quarter of the responses exceeds it less than once in a million polls.
const MAX_REPEATS: u32 = 10;
/// Load balancers add one of these. Some of them reset healthy connections, to free their ports sooner.
const LOAD_BALANCER_HEADERS: [&str; 3] = ["x-forwarded-for", "forwarded", "via"];
/// Marks the report of a [`Loss::Certain`].
const CERTAIN_HEADER: &str = "odradek-certain-loss";
/// Ends the id of a probe, for the replica to which the caller is connected.
const PROBE_SUFFIX: &str = ".probe";

/// What has been reported about one response.
#[derive(Default)]
struct Report {
    lost: CancellationToken,
    is_certain: AtomicBool,
}

/// The report of each [`Delivery`] of this replica, by its id. An instance has at most two.
#[derive(Default)]
struct Unconfirmed(Mutex<HashMap<HeaderValue, Arc<Report>>>);

/// A response whose loss can still be reported.
struct Delivery {
    /// The id of the holder, a dot, a random number, and for a probe [`PROBE_SUFFIX`].
    id: HeaderValue,
    report: Arc<Report>,
    table: Arc<Unconfirmed>,
}

impl Delivery {
    fn new(proxy: &Proxy, response: &mut Response, suffix: &str) -> Self {
        let id =
            HeaderValue::try_from(format!("{}.{}{suffix}", proxy.replicas.own, random_id())).expect("digits are ASCII");
        let (table, report) = (proxy.part::<Unconfirmed>(), Arc::new(Report::default()));
        table.0.lock().insert(id.clone(), Arc::clone(&report));
        response.headers_mut().insert(DELIVERY_HEADER, id.clone());
        Self { id, report, table }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.table.0.lock().remove(&self.id);
    }
}

/// What an instance knows about the arrival of its responses.
#[derive(Default)]
pub(super) struct Deliveries {
    last: Option<Delivery>,
    /// The response to the last subscription or assignment. A caller that had lost it would have repeated the request.
    /// So its reset shows that healthy connections are reset, as HAProxy does by default without adding any header.
    probe: Option<Delivery>,
    consecutive_losses: u32,
}

impl Deliveries {
    /// Gives an id to a response with records.
    pub(super) fn begin(&mut self, proxy: &Proxy, response: &mut Response) {
        self.last = Some(Delivery::new(proxy, response, ""));
    }

    /// Makes a probe of the response to a subscription or an assignment.
    pub(super) fn begin_probe(&mut self, proxy: &Proxy, response: &mut Response) {
        self.probe = Some(Delivery::new(proxy, response, PROBE_SUFFIX));
    }

    /// An instance that was taken over has no probe. It uses its next response without records.
    pub(super) fn ensure_probe(&mut self, proxy: &Proxy, response: &mut Response) {
        if self.probe.is_none() && !response.headers().contains_key(DELIVERY_HEADER) {
            self.begin_probe(proxy, response);
        }
    }

    /// Treats the last response as received.
    pub(super) fn confirm(&mut self) {
        if self.last.take().is_some() {
            self.consecutive_losses = 0;
        }
    }

    /// Is cancelled when the last response is reported as lost.
    pub(super) fn loss(&self) -> CancellationToken {
        self.last.as_ref().map_or_default(|last| last.report.lost.clone())
    }

    /// Whether the last response must be repeated. Returns true only once for each loss.
    pub(super) fn take_loss(&mut self) -> bool {
        let Some(last) = self.last.take_if(|last| last.report.lost.is_cancelled()) else { return false };
        if last.report.is_certain.load(Ordering::Acquire) {
            return true;
        }
        if self.probe.as_ref().is_some_and(|probe| probe.report.lost.is_cancelled()) {
            return false;
        }
        self.consecutive_losses = self.consecutive_losses.saturating_add(1);
        self.consecutive_losses <= MAX_REPEATS
    }
}

/// Handles the request of [`report_loss`]. Ignores a request without a report.
pub(crate) fn accept_loss_report(proxy: &Proxy, headers: &HeaderMap) {
    if let Some(id) = headers.get(DELIVERY_HEADER) {
        mark_lost(proxy, id, if headers.contains_key(CERTAIN_HEADER) { Loss::Certain } else { Loss::Possible });
    }
}

/// Marks a response of this replica as lost. Ignores an unknown id.
fn mark_lost(proxy: &Proxy, id: &HeaderValue, loss: Loss) {
    let table = proxy.part::<Unconfirmed>();
    if let Some(report) = table.0.lock().get(id) {
        report.is_certain.fetch_or(loss == Loss::Certain, Ordering::Release);
        report.lost.cancel();
    }
}

/// Arranges for the holder to learn of the loss of a response that has an id.
pub(super) fn watch(call: &Call, response: &mut Response) {
    let Some(id) = response.headers().get(DELIVERY_HEADER).cloned() else { return };
    if !call.is_forwarded() {
        response.headers_mut().remove(DELIVERY_HEADER);
    }
    let has_load_balancer = LOAD_BALANCER_HEADERS.iter().any(|name| call.headers.contains_key(*name));
    let Some(holder) = holder_of(&id) else { return };
    let (proxy, account, runtime) = (Arc::clone(&call.proxy), Arc::clone(&call.account), Handle::current());
    let probes = id.as_bytes().ends_with(PROBE_SUFFIX.as_bytes()) && !has_load_balancer && !call.is_forwarded();
    let handler = LossHandler::new(move |loss| {
        if has_load_balancer && loss == Loss::Possible {
            return;
        }
        if holder == proxy.replicas.own {
            mark_lost(&proxy, &id, loss);
        } else {
            runtime.spawn(report_loss(Arc::clone(&proxy), Arc::clone(&account), holder, id.clone(), loss));
        }
    });
    if probes {
        handler.probe(response);
    } else {
        response.extensions_mut().insert(handler);
    }
}

fn holder_of(id: &HeaderValue) -> Option<ReplicaId> {
    id.to_str().ok()?.split_once('.')?.0.parse().ok()
}

/// Makes one attempt. If the holder does not respond, the next poll takes the instance over at its last commit.
async fn report_loss(proxy: Arc<Proxy>, account: Arc<Account>, holder: ReplicaId, id: HeaderValue, loss: Loss) {
    let mut request = Request::post(ID_PATH).header(DELIVERY_HEADER, id);
    if loss == Loss::Certain {
        request = request.header(CERTAIN_HEADER, "true");
    }
    let Ok(request) = request.body(Bytes::new()) else { return };
    let _ = Box::pin(proxy.replicas.forward(holder, request, &account, Duration::ZERO)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resets_are_ignored_if_the_connection_of_the_subscription_was_reset_too() {
        let lost = |is_certain: bool| {
            let report = Arc::new(Report { is_certain: is_certain.into(), ..Report::default() });
            report.lost.cancel();
            Delivery { id: HeaderValue::from_static("0.0"), report, table: Arc::default() }
        };
        let mut deliveries = Deliveries { probe: Some(lost(false)), ..Deliveries::default() };
        for is_certain in [false, true] {
            deliveries.last = Some(lost(is_certain));
            assert_eq!(deliveries.take_loss(), is_certain);
        }
    }

    #[test]
    fn a_caller_that_resets_every_connection_advances_unless_the_loss_is_certain() {
        let mut deliveries = Deliveries::default();
        let mut is_repeated = |loss: Option<Loss>| {
            let (id, report) = (HeaderValue::from_static("0.0"), Arc::new(Report::default()));
            report.is_certain.store(loss == Some(Loss::Certain), Ordering::Release);
            deliveries.confirm();
            deliveries.last = Some(Delivery { id, report, table: Arc::default() });
            if loss.is_some() {
                deliveries.loss().cancel();
            }
            deliveries.take_loss()
        };
        let (reset, unwritten) = (Some(Loss::Possible), Some(Loss::Certain));
        assert!((0..MAX_REPEATS).all(|_| is_repeated(reset)));
        assert_eq!([reset, unwritten, reset, None, reset].map(is_repeated), [false, true, false, false, true]);
    }
}
