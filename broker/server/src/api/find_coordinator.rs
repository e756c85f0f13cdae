// SPDX-License-Identifier: Apache-2.0
//! FindCoordinator (10): returns the broker that coordinates a group or a transactional id. The first request creates
//! the internal topic of the coordinators.
use std::slice;
use std::sync::Arc;

use odradek_coordinator_tasks::leader_of;
use odradek_metadata::BrokerImage;
use odradek_model::CoordinatorKind;
use odradek_security::acl::Operation;
use odradek_wire::messages::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};
use odradek_wire::{ErrorCode, Text};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::coordinator_kinds::CoordinatorDescription;
use crate::request::{HandlerOutcome, RequestContext};
use crate::topic_creation::create_internal_topic;

fn kind_of(key_type: i8) -> Option<CoordinatorKind> {
    CoordinatorKind::ALL.into_iter().find(|kind| CoordinatorDescription::of(*kind).key_type == Some(key_type))
}

impl Authorize for FindCoordinatorRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<FindCoordinatorResponse> {
        let Some(kind) = kind_of(self.key_type) else { return Authorization::Granted };
        let CoordinatorDescription { resource, denial: (code, message), .. } = CoordinatorDescription::of(kind);
        let is_allowed = |key: &str| access.allows(Operation::Describe, resource, key);
        if version < 4 {
            return Authorization::all_or(is_allowed(&self.key), || {
                respond(version, slice::from_ref(&self.key), |_| Err((code, Text::from_static(message))))
            });
        }
        let refused =
            refuse(&mut self.coordinator_keys, |key| is_allowed(key), |key| failed(&key, code, Text::default()));
        Authorization::without(refused, |response| &mut response.coordinators)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: FindCoordinatorRequest,
) -> HandlerOutcome<FindCoordinatorResponse> {
    let version = context.version;
    let keys = if version < 4 { vec![request.key] } else { request.coordinator_keys };
    let Some(kind) = kind_of(request.key_type) else {
        let unknown = |_: &str| Err((ErrorCode::InvalidRequest, Text::from_static("unknown coordinator type")));
        return HandlerOutcome::ready(respond(version, &keys, unknown));
    };
    let listener = Arc::clone(&context.connection.listener);
    if keys.is_empty() || broker.image().topic(kind.topic()).is_some() {
        return HandlerOutcome::ready(locate(broker, kind, version, &keys, &listener));
    }
    let broker = Arc::clone(broker);
    // While it waits, the request keeps nothing of the received frame in memory.
    let keys: Vec<Text> = keys.iter().map(Text::detached).collect();
    HandlerOutcome::pending(async move {
        // If this fails, the response is `COORDINATOR_NOT_AVAILABLE` and clients retry.
        create_internal_topic(&broker.topic_creator, kind).await;
        locate(&broker, kind, version, &keys, &listener).into()
    })
}

fn locate(
    broker: &Arc<Broker>,
    kind: CoordinatorKind,
    version: i16,
    keys: &[Text],
    listener: &str,
) -> FindCoordinatorResponse {
    let image = broker.image();
    respond(version, keys, |key| {
        let leader = leader_of(&image, kind, key).and_then(|id| image.broker(id)).filter(|leader| !leader.fenced);
        let located = leader.and_then(|leader| Some((leader.clone(), broker.endpoint(leader, listener)?)));
        located.ok_or((ErrorCode::CoordinatorNotAvailable, Text::default()))
    })
}

type Located = Result<(Arc<BrokerImage>, (String, u16)), (ErrorCode, Text)>;

fn failed(key: &Text, code: ErrorCode, message: Text) -> Coordinator {
    Coordinator {
        key: key.detached(),
        node_id: -1,
        host: "".into(),
        port: -1,
        error_code: code.code(),
        error_message: Some(message),
    }
}

fn respond(version: i16, keys: &[Text], locate: impl Fn(&str) -> Located) -> FindCoordinatorResponse {
    let mut coordinators: Vec<Coordinator> = keys
        .iter()
        .map(|key| match locate(key) {
            Ok((leader, (host, port))) => Coordinator {
                key: key.clone(),
                node_id: leader.id.0,
                host: host.into(),
                port: i32::from(port),
                error_code: 0,
                // Below version 4 Kafka sends the message of the code `NONE` (`Errors.message`).
                error_message: Some(Text::from_static(if version < 4 { "NONE" } else { "" })),
            },
            Err((code, message)) => failed(key, code, message),
        })
        .collect();
    let mut response = FindCoordinatorResponse::default();
    if version >= 4 {
        response.coordinators = coordinators;
    } else if let Some(only) = coordinators.pop() {
        response.node_id = only.node_id;
        response.host = only.host;
        response.port = only.port;
        response.error_code = only.error_code;
        response.error_message = only.error_message;
    }
    response
}
