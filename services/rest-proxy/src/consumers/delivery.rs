// SPDX-License-Identifier: Apache-2.0
//! Tells an instance that the response to its last poll was lost, so that it returns those records again.
//!
//! The holder gives each response with records an id. The replica to which the caller is connected watches the
//! connection, and reports that id to the holder if the connection fails. The report needs no login, because the id
//! cannot be guessed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, Request};
use axum::response::Response;
use bytes::Bytes;
use odradek_service::LossHandler;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::record::random_id;
use crate::account::Account;
use crate::call::Call;
use crate::proxy::Proxy;
use crate::replicas::{DELIVERY_HEADER, ID_PATH, ReplicaId};

/// Losses in a row that are repeated. A caller that ends every connection with a reset would otherwise never advance.
/// A network that loses a quarter of the responses exceeds this less than once in a million polls.
const MAX_REPEATS: u32 = 10;
/// Load balancers add one of these. Some of them reset healthy connections, to free their ports sooner.
const LOAD_BALANCER_HEADERS: [&str; 3] = ["x-forwarded-for", "forwarded", "via"];

/// The token of each [`Delivery`] of this replica, by its id. An instance has at most one.
#[derive(Default)]
struct Unconfirmed(Mutex<HashMap<HeaderValue, CancellationToken>>);

/// A response that no further poll has replaced yet.
struct Delivery {
    /// The id of the holder, a dot, and a random number.
    id: HeaderValue,
    lost: CancellationToken,
    table: Arc<Unconfirmed>,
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
    consecutive_losses: u32,
}

impl Deliveries {
    /// Gives an id to a response with records.
    pub(super) fn begin(&mut self, proxy: &Proxy, response: &mut Response) {
        let id = HeaderValue::try_from(format!("{}.{}", proxy.replicas.own, random_id())).expect("digits are ASCII");
        let (table, lost) = (proxy.part::<Unconfirmed>(), CancellationToken::new());
        table.0.lock().insert(id.clone(), lost.clone());
        response.headers_mut().insert(DELIVERY_HEADER, id.clone());
        self.last = Some(Delivery { id, lost, table });
    }

    /// Treats the last response as received.
    pub(super) fn confirm(&mut self) {
        if self.last.take().is_some() {
            self.consecutive_losses = 0;
        }
    }

    /// Is cancelled when the last response is reported as lost.
    pub(super) fn loss(&self) -> CancellationToken {
        self.last.as_ref().map(|last| last.lost.clone()).unwrap_or_default()
    }

    /// Whether the last response must be repeated. Returns true only once for each loss.
    pub(super) fn take_loss(&mut self) -> bool {
        if self.last.take_if(|last| last.lost.is_cancelled()).is_none() {
            return false;
        }
        self.consecutive_losses = self.consecutive_losses.saturating_add(1);
        self.consecutive_losses <= MAX_REPEATS
    }
}

/// Marks a response of this replica as lost. Ignores an unknown id.
pub(crate) fn mark_lost(proxy: &Proxy, id: &HeaderValue) {
    let table = proxy.part::<Unconfirmed>();
    if let Some(lost) = table.0.lock().get(id) {
        lost.cancel();
    }
}

/// Arranges for the holder to learn of the loss of a response that has an id.
pub(super) fn watch(call: &Call, response: &mut Response) {
    let Some(id) = response.headers().get(DELIVERY_HEADER).cloned() else { return };
    if !call.is_forwarded() {
        response.headers_mut().remove(DELIVERY_HEADER);
    }
    if LOAD_BALANCER_HEADERS.iter().any(|name| call.headers.contains_key(*name)) {
        return;
    }
    let Some(holder) = holder_of(&id) else { return };
    let (proxy, account, runtime) = (Arc::clone(&call.proxy), Arc::clone(&call.account), Handle::current());
    response.extensions_mut().insert(LossHandler::new(move || {
        if holder == proxy.replicas.own {
            mark_lost(&proxy, &id);
        } else {
            runtime.spawn(report_loss(Arc::clone(&proxy), Arc::clone(&account), holder, id.clone()));
        }
    }));
}

fn holder_of(id: &HeaderValue) -> Option<ReplicaId> {
    id.to_str().ok()?.split_once('.')?.0.parse().ok()
}

/// Makes one attempt. If the holder does not respond, the next poll takes the instance over at its last commit.
async fn report_loss(proxy: Arc<Proxy>, account: Arc<Account>, holder: ReplicaId, id: HeaderValue) {
    let Ok(request) = Request::post(ID_PATH).header(DELIVERY_HEADER, id).body(Bytes::new()) else { return };
    let _ = Box::pin(proxy.replicas.forward(holder, request, &account, Duration::ZERO)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_that_resets_every_connection_still_advances() {
        let mut deliveries = Deliveries::default();
        let mut is_repeated = |is_lost: bool| {
            let (id, lost) = (HeaderValue::from_static("0.0"), CancellationToken::new());
            deliveries.confirm();
            deliveries.last = Some(Delivery { id, lost, table: Arc::default() });
            if is_lost {
                deliveries.loss().cancel();
            }
            deliveries.take_loss()
        };
        assert!((0..MAX_REPEATS).all(|_| is_repeated(true)));
        assert_eq!([true, true, false, true].map(is_repeated), [false, false, false, true]);
    }
}
