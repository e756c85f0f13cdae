// SPDX-License-Identifier: Apache-2.0
//! Runs the handler of a change only after the audit log has recorded it, and then records its result.
use std::sync::Arc;

use odradek_wire::Request;

use crate::audit::{ChangeSet, Requester, Results};
use crate::broker::Broker;
use crate::changes::{Changes, Rejection};
use crate::request::{HandlerOutcome, RequestContext};

/// Starts the request of one API.
pub(super) type Handler<R> = fn(&Arc<Broker>, &RequestContext<'_>, R) -> HandlerOutcome<<R as Request>::Response>;

/// `is_expensive`: the request has long lists, so its handler must not run on a thread that serves sockets.
pub(super) fn start<R: Changes>(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: R,
    handler: Handler<R>,
    is_expensive: bool,
) -> HandlerOutcome<R::Response> {
    let mut changes = ChangeSet::new(R::KEY);
    if broker.clients.audit.logs_changes(context.connection) {
        request.describe(&broker.image(), &mut changes);
    }
    if changes.is_empty() {
        return handler(broker, context, request);
    }
    let (broker, header, connection) = (Arc::clone(broker), context.header.clone(), context.connection.clone());
    let (version, request_bytes, access) = (context.version, context.request_bytes, context.access.clone());
    HandlerOutcome::Starting(Box::pin(async move {
        let begun = broker
            .clients
            .audit
            .begin(Requester { connection: &connection, via: header.via.as_deref() }, changes)
            .await;
        HandlerOutcome::expensive_if(is_expensive, move || {
            let running = match begun {
                Ok(running) => running,
                Err((code, message)) => {
                    return HandlerOutcome::ready(request.rejected(version, &Rejection::new(code, message)));
                }
            };
            let context = RequestContext { version, header: &header, connection: &connection, request_bytes, access };
            handler(&broker, &context, request).completed_by(Box::new(move |response| {
                let mut results = Results::default();
                R::results(response, &mut results);
                running.finish(results);
            }))
        })
    }))
}
