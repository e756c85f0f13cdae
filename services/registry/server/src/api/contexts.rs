// SPDX-License-Identifier: Apache-2.0
//! The operations that list and delete contexts.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use odradek_registry::{Command, Deleted, Subject};
use serde_json::Value;

use super::write;
use crate::call::{Call, Outcome, respond};
use crate::permissions::Access;

/// The default context, and those with a subject that the caller may read.
pub(super) async fn list(call: &Call) -> Outcome {
    let (store, _turn) = (call.store().await?, call.list_turn().await?);
    let subjects = store.subjects(":*:", Deleted::Include);
    let subjects = call.permissions.readable(subjects, |subject| subject).await?;
    let mut contexts: BTreeSet<&str> = subjects.iter().map(Subject::context).chain(["."]).collect();
    let prefix = call.parameter("contextPrefix").unwrap_or_default();
    contexts.retain(|context| context.starts_with(prefix));
    respond(call.page(contexts).collect::<Value>())
}

pub(super) async fn delete(call: &Call) -> Outcome {
    let context = Subject::parse_in(call.segment("context").unwrap_or_default(), "")?;
    call.permissions.require(Access::Write, &context).await?;
    let response = write::execute(call, Command::DeleteContext { context }).await?;
    // The response may be an error that the leader has sent.
    Ok(if response.status().is_success() { StatusCode::NO_CONTENT.into_response() } else { response })
}
