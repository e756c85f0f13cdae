// SPDX-License-Identifier: Apache-2.0
//! ClusterStatus: answers the operator's questions about the cluster, as the HTTP port does for callers on this host.
//! The client needs the permission to describe the cluster, as for Kafka's DescribeCluster.
use std::sync::Arc;

use hyper::StatusCode;
use odradek_net::{CloseReason, RequestOutcome, StartedRequest};
use odradek_security::acl::Operation;
use odradek_wire::private::{ClusterStatusRequest, ClusterStatusResponse};

use super::{PrivateRequest, reply};
use crate::authorization::Access;
use crate::broker::Broker;
use crate::http::{answer_about_cluster, text};

pub(super) fn describe(broker: &Arc<Broker>, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let is_allowed = Access::of(broker, request.peer, request.header.key.name()).cluster(Operation::Describe);
    let requested: ClusterStatusRequest = request.body()?;
    let broker = Arc::clone(broker);
    Ok(StartedRequest::Pending(Box::pin(async move {
        let answer = if is_allowed {
            let (path, query) = match requested.path.split_once('?') {
                Some((path, query)) => (path, Some(query)),
                None => (&*requested.path, None),
            };
            let answer = answer_about_cluster(path, query, &broker).await;
            answer.unwrap_or_else(|| text(StatusCode::NOT_FOUND, "only /cluster and /may-stop".into()))
        } else {
            text(StatusCode::FORBIDDEN, "the client may not describe the cluster".into())
        };
        let response =
            ClusterStatusResponse { status: answer.status().as_u16() as i16, body: answer.into_body().into() };
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}
