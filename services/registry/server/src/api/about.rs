// SPDX-License-Identifier: Apache-2.0
//! Operations that describe the registry itself. They need no ACL.

use odradek_registry_formats::Format;
use serde_json::json;

use crate::call::{Call, Outcome, respond};

pub(super) fn root() -> Outcome {
    respond(json!({}))
}

pub(super) fn types() -> Outcome {
    respond(Format::ALL.map(Format::name))
}

pub(super) fn version() -> Outcome {
    respond(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "odradek"}))
}

pub(super) fn deployment() -> Outcome {
    respond(json!({"attributes": []}))
}

pub(super) async fn cluster(call: &Call) -> Outcome {
    if call.instance.log.cluster_id.get().is_none() {
        call.store().await?;
    }
    let clusters =
        json!({"kafka-cluster": call.instance.log.cluster_id.get(), "schema-registry-cluster": call.instance.group});
    respond(json!({"scope": {"path": [], "clusters": clusters}}))
}
