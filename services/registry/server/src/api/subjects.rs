// SPDX-License-Identifier: Apache-2.0
//! The operations below `/subjects` and `/compatibility`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;
use odradek_model::Account;
use odradek_registry::{Command, Deleted, ErrorCode, Prepared, SchemaRequest, Store, Subject, VersionSelector};
use odradek_service::Permit;
use serde_json::{Value, json};

use super::write::{self, Attempts};
use crate::call::{Call, Outcome, respond, text_response};
use crate::error::ApiError;
use crate::permissions::Access;

const HIDDEN_REASONS: &str = "The schema is invalid or incompatible with an earlier schema. \
    To see the details, you need permission to read all subjects that the earlier versions refer to.";

pub(super) async fn list(call: &Call) -> Outcome {
    let (store, _turn) = (call.store().await?, call.list_turn().await?);
    let subjects = store.subjects(&call.subject_prefix(":*:")?, call.deleted());
    let subjects = call.permissions.readable(subjects, |subject| subject).await?;
    let mut names: Vec<String> = subjects.iter().map(Subject::to_string).collect();
    names.sort_unstable();
    respond(call.page(names).collect::<Value>())
}

pub(super) async fn versions(call: &Call) -> Outcome {
    let (store, subject) = call.open_subject(Access::Read).await?;
    let negates_deleted = call.flag("deletedAsNegative");
    let versions = store.versions(&subject, if negates_deleted { Deleted::Include } else { call.deleted() })?;
    let numbers =
        call.page(versions).map(|found| if negates_deleted && found.deleted { -found.version } else { found.version });
    respond(numbers.collect::<Value>())
}

pub(super) async fn version(call: &Call) -> Outcome {
    let (store, subject) = call.open_version().await?;
    let version = store.find_version(&subject, call.version()?, call.deleted())?;
    call.check_fallback(&subject, version)?;
    respond(call.describe(&store, version).await?)
}

pub(super) async fn text(call: &Call) -> Outcome {
    let (store, subject) = call.open_version().await?;
    let version = store.find_version(&subject, call.version()?, call.deleted())?;
    call.check_fallback(&subject, version)?;
    Ok(text_response(call.schema_text(&store, version).await?))
}

pub(super) async fn find_by_metadata(call: &Call) -> Outcome {
    let (store, subject) = call.open_subject(Access::Read).await?;
    let owned = |name| call.parameters(name).map(str::to_owned).collect::<Vec<_>>();
    let (keys, values) = (owned("key"), owned("value"));
    if keys.len() != values.len() {
        return Err(ApiError::new(ErrorCode::BadRequest, "Each parameter 'key' needs one parameter 'value'."));
    }
    let properties: Vec<_> = keys.into_iter().zip(values).collect();
    respond(call.describe(&store, store.latest_with_metadata(&subject, &properties, call.deleted())?).await?)
}

pub(super) async fn referenced_by(call: &Call) -> Outcome {
    let (store, subject) = call.open_version().await?;
    let mut referrers = store.referenced_by(&subject, call.version()?, call.deleted())?;
    // A caller who may delete the version needs to know everything that prevents the delete.
    if !call.permissions.allows(Access::Write, &subject).await? {
        referrers = call.readable(referrers).await?;
    }
    let ids: BTreeSet<i32> = referrers.iter().map(|version| version.id).collect();
    respond(call.page(ids).collect::<Value>())
}

/// The schema of the body, if the caller may read its references, also the indirect ones: messages show their content.
/// The permit counts its memory.
async fn read_schema(
    call: &Call,
    store: &Store,
    subject: &Subject,
) -> Result<(SchemaRequest, Option<Permit>), ApiError> {
    let (normalize, store, subject) = (call.flag("normalize"), store.clone(), subject.clone());
    let force = call.flag("force");
    let parsed = call.compute(move |body, _| {
        let mut request = SchemaRequest::parse(body, normalize)?;
        request.force = force;
        Ok((store.referenced_subjects(&subject, &request.schema), request))
    });
    let (targets, request) = parsed.await?;
    let held = call.hold(request.memory_bytes())?;
    call.require_readable(&targets).await?;
    Ok((request, held))
}

/// Whether the caller may learn why a schema is incompatible. The reasons quote what the stored versions refer to.
async fn may_see_reasons(call: &Call, store: Store, subject: Subject) -> Result<bool, ApiError> {
    let targets = call.compute(move |_, _| Ok(store.subjects_referenced_by_versions(&subject))).await?;
    match call.require_readable(&targets).await {
        Err(error) if error.status == StatusCode::FORBIDDEN => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

pub(super) async fn look_up(call: &Call) -> Outcome {
    let (store, subject) = call.open_subject(Access::Read).await?;
    let (request, _held) = read_schema(call, &store, &subject).await?;
    let (deleted, searched, name) = (call.deleted(), store.clone(), subject.clone());
    let version = call.compute(move |_, formats| searched.look_up(&name, &request, deleted, formats)).await?;
    call.check_fallback(&subject, &version)?;
    respond(call.describe(&store, &version).await?)
}

pub(super) async fn check(call: &Call) -> Outcome {
    let (store, subject) = call.open_subject(Access::Read).await?;
    let version = call.segment("version").map(VersionSelector::parse).transpose()?;
    let (request, _held) = read_schema(call, &store, &subject).await?;
    let is_verbose = call.flag("verbose");
    let (snapshot, name) = (store.clone(), subject.clone());
    let checked =
        call.compute(move |_, formats| match snapshot.check_compatibility(&name, version, &request, formats) {
            // An invalid schema is a verdict, as in Confluent's server. A check that has run out of budget is none.
            Err(error) if is_verbose && error.code == ErrorCode::InvalidSchema && !formats.is_exhausted => {
                Ok(vec![error.message])
            }
            outcome => outcome,
        });
    let messages = checked.await?;
    let mut verdict = json!({"is_compatible": messages.is_empty()});
    if is_verbose {
        let is_shown = messages.is_empty() || may_see_reasons(call, store, subject).await?;
        verdict["messages"] = if is_shown { messages.into() } else { json!([HIDDEN_REASONS]) };
    }
    respond(verdict)
}

pub(super) async fn register(call: &Call) -> Outcome {
    let (store, subject) = call.open_subject(Access::Write).await?;
    let (request, _held) = read_schema(call, &store, &subject).await?;
    add_version(call, store, subject, request).await
}

pub(super) async fn edit(call: &Call) -> Outcome {
    let (store, subject) = call.open_subject(Access::Write).await?;
    let source = call.version()?;
    let request = call.compute(move |body, _| SchemaRequest::parse_edit(body, source)).await?;
    let _held = call.hold(request.memory_bytes())?;
    let targets = store.referenced_subjects(&subject, &store.version(&subject, source, Deleted::Exclude)?.schema);
    call.require_readable(&targets).await?;
    add_version(call, store, subject, request).await
}

async fn add_version(call: &Call, mut store: Store, subject: Subject, request: SchemaRequest) -> Outcome {
    let request = Arc::new(request);
    let mut account = call.permissions.account();
    if request.id.is_some() || store.needs_reserved_context(&subject, &account) {
        // An import can use up the ids of all subjects, and a context is never removed.
        call.permissions.require(Access::Write, &Subject::default()).await?;
        // The caller acts for all accounts, so a migration can use the whole registry.
        account = Account::COMMON;
    }
    if call.is_stale() {
        // A producer can start with a known schema while the topic is unavailable.
        if let Ok(Prepared::Existing(version)) = prepare(call, store, &subject, &request).await {
            return write::registered(call, &version).await;
        }
        store = call.instance.log.catch_up().await?;
    }
    let attempts = Attempts::begin(call, account);
    loop {
        let command = match prepare(call, store, &subject, &request).await? {
            Prepared::Existing(version) => return write::registered(call, &version).await,
            Prepared::Write(command) => command,
        };
        if let Some(response) = attempts.execute(command).await? {
            return Ok(response);
        }
        store = call.instance.log.catch_up().await?;
    }
}

async fn prepare(
    call: &Call,
    store: Store,
    subject: &Subject,
    request: &Arc<SchemaRequest>,
) -> Result<Prepared, ApiError> {
    let (snapshot, name, request) = (store.clone(), subject.clone(), Arc::clone(request));
    let outcome = call.compute(move |_, formats| snapshot.prepare(&name, &request, formats)).await;
    let is_incompatible = outcome.as_ref().is_err_and(|error| error.status == StatusCode::CONFLICT);
    if is_incompatible && !may_see_reasons(call, store, subject.clone()).await? {
        return Err(ApiError::new(ErrorCode::Incompatible, HIDDEN_REASONS));
    }
    outcome
}

/// Deletes a version, or without one the subject.
pub(super) async fn delete(call: &Call) -> Outcome {
    let (_, subject) = call.open_subject(Access::Write).await?;
    let permanent = call.flag("permanent");
    let command = match call.segment("version") {
        Some(_) => Command::DeleteVersion { subject, version: call.version()?, permanent },
        None => Command::DeleteSubject { subject, permanent },
    };
    write::execute(call, command).await
}
