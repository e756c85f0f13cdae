// SPDX-License-Identifier: Apache-2.0
//! Operations that describe the registry itself. They need no ACL.

use std::collections::BTreeSet;

use odradek_registry::{Deleted, Subject};
use odradek_registry_formats::Format;
use serde_json::{Value, json};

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

pub(super) async fn cluster(call: &Call) -> Outcome {
    if call.instance.log.cluster_id.get().is_none() {
        call.store().await?;
    }
    let clusters =
        json!({"kafka-cluster": call.instance.log.cluster_id.get(), "schema-registry-cluster": call.instance.group});
    respond(json!({"scope": {"path": [], "clusters": clusters}}))
}

/// The default context, and those with a subject that the caller may read.
pub(super) async fn contexts(call: &Call) -> Outcome {
    let (store, _turn) = (call.store().await?, call.list_turn().await?);
    let subjects = store.subjects(":*:", Deleted::Include);
    let subjects = call.permissions.readable(subjects, |subject| subject).await?;
    let contexts: BTreeSet<&str> = subjects.iter().map(Subject::context).chain(["."]).collect();
    respond(call.page(contexts).collect::<Value>())
}
