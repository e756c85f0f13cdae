// SPDX-License-Identifier: Apache-2.0
//! The operations below `/config` and `/mode`, for a subject, a context or the whole registry.

use odradek_registry::{Command, ConfigUpdate, Mode, Subject};
use serde_json::json;

use super::write;
use crate::call::{Call, Outcome, respond};
use crate::error::ApiError;
use crate::permissions::Access;

/// The subject or context of the path, if the caller has this access to it. An alias has settings of its own.
async fn scope(call: &Call, access: Access) -> Result<Subject, ApiError> {
    let subject = call.qualify(call.segment("subject"))?;
    call.permissions.require(access, &subject).await?;
    Ok(subject)
}

/// A client whose URL has a context expects a value from `/config`, as from any registry.
fn inherits(call: &Call) -> bool {
    call.flag("defaultToGlobal") || call.segment("subject").is_none()
}

pub(super) async fn config(call: &Call) -> Outcome {
    let subject = scope(call, Access::Read).await?;
    respond(call.store().await?.config(&subject, inherits(call))?.to_json())
}

pub(super) async fn set_config(call: &Call) -> Outcome {
    let subject = scope(call, Access::Write).await?;
    let config = call.compute(|body, _| ConfigUpdate::parse(body)).await?;
    let _held = call.hold(config.memory_bytes())?;
    // An alias redirects the writes of other accounts to its target.
    if let Some(alias) = config.alias() {
        call.permissions.require(Access::Write, &Subject::parse_in(subject.context(), alias)?).await?;
    }
    write::execute(call, Command::SetConfig { subject, config }).await
}

pub(super) async fn delete_config(call: &Call) -> Outcome {
    write::execute(call, Command::DeleteConfig { subject: scope(call, Access::Write).await? }).await
}

pub(super) async fn mode(call: &Call) -> Outcome {
    let subject = scope(call, Access::Read).await?;
    respond(json!({"mode": call.store().await?.mode(&subject, inherits(call))?.name()}))
}

pub(super) async fn set_mode(call: &Call) -> Outcome {
    let subject = scope(call, Access::Write).await?;
    let Some(mode) = call.compute(|body, _| Mode::parse(body)).await? else {
        return write::execute(call, Command::ClearMode { subject }).await;
    };
    if mode.is_import() {
        call.permissions.require(Access::Write, &Subject::default()).await?;
    }
    write::execute(call, Command::SetMode { subject, mode, force: call.flag("force") }).await
}

pub(super) async fn delete_mode(call: &Call) -> Outcome {
    let subject = scope(call, Access::Write).await?;
    write::execute(call, Command::DeleteMode { subject, recursive: call.flag("recursive") }).await
}
