// SPDX-License-Identifier: Apache-2.0
//! The operations below `/schemas`: schemas by id and by GUID.

use std::collections::{BTreeMap, BTreeSet};

use odradek_registry::{Deleted, Error, ErrorCode, Guid, Store, Subject, Version};
use serde_json::{Value, json};

use crate::call::{Call, Outcome, is_exact_match, respond, text_response, version_fields};
use crate::error::ApiError;
use crate::forwarding::NEW_FIELDS_HEADER;

/// The largest list of schemas: 10,000 of 2 KB, with their quotes escaped.
pub(crate) const MAX_LIST_BYTES: usize = 28 << 20;

/// The versions with the id or GUID of the path.
fn candidates<'a>(call: &Call, store: &'a Store) -> Result<Vec<&'a Version>, Error> {
    let malformed = || Error::new(ErrorCode::SchemaNotFound, "Schema not found");
    let hint = call.qualify(call.parameter("subject"))?;
    let versions = match call.segment("id") {
        Some(id) => store.by_id(id.parse().map_err(|_| malformed())?, &hint),
        None => store.by_guid(call.segment("guid").and_then(Guid::parse).ok_or_else(malformed)?, &hint),
    }?;
    // A GUID without references means the same in every context.
    if call.segment("id").is_some() || !versions[0].schema.references.is_empty() {
        call.check_fallback(&store.resolve_alias(&hint), versions[0])?;
    }
    Ok(versions)
}

/// A version with the first schema and context, if the caller is known to be allowed to read it. Thousands of subjects
/// can share a schema, and one permission is enough.
fn known_readable<'a>(call: &Call, versions: &[&'a Version]) -> Option<&'a Version> {
    versions
        .iter()
        .copied()
        .take_while(|version| {
            version.schema == versions[0].schema && version.subject.context() == versions[0].subject.context()
        })
        .find(|version| call.permissions.is_known_readable(&version.subject))
}

async fn first_readable(call: &Call, versions: Vec<&Version>) -> Result<Version, ApiError> {
    match known_readable(call, &versions) {
        Some(version) => Ok(version.clone()),
        None => Ok(all_readable(call, versions).await?[0].clone()),
    }
}

/// The versions that the caller may read; at least one.
async fn all_readable<'a>(call: &Call, versions: Vec<&'a Version>) -> Result<Vec<&'a Version>, ApiError> {
    let versions = call.readable(versions).await?;
    if versions.is_empty() {
        let message = "User is denied this operation: it needs an ACL for Read or Write on a topic with this schema.";
        return Err(ApiError::forbidden(message.to_owned()));
    }
    Ok(versions)
}

/// The meaning of an id never changes, so a known one needs no request to the brokers.
async fn find(call: &Call) -> Result<(Store, Version), ApiError> {
    let store = call.instance.log.snapshot();
    let hint = store.resolve_alias(&call.qualify(call.parameter("subject"))?);
    let is_exact = |version: &&Version| is_exact_match(&hint, version);
    if !call.flag("fetchMaxId")
        && let Ok(versions) = candidates(call, &store)
        && let Ok(version) = first_readable(call, versions.into_iter().filter(is_exact).collect()).await
    {
        return Ok((store.clone(), version));
    }
    let store = call.store().await?;
    let version = first_readable(call, candidates(call, &store)?).await?;
    Ok((store, version))
}

pub(super) async fn get(call: &Call) -> Outcome {
    let (store, version) = find(call).await?;
    let mut fields = call.describe(&store, &version).await?;
    fields.remove("id");
    if !call.has_header(NEW_FIELDS_HEADER) {
        fields.remove("subject");
        fields.remove("version");
    }
    if call.flag("fetchMaxId") {
        fields.insert("maxId".to_owned(), store.max_id(&version.subject).into());
    }
    respond(fields)
}

pub(super) async fn text(call: &Call) -> Outcome {
    let (store, version) = find(call).await?;
    Ok(text_response(call.schema_text(&store, &version).await?))
}

/// Subjects and version numbers with the id of the path.
async fn uses(call: &Call) -> Result<Vec<(String, i32)>, ApiError> {
    let store = call.store().await?;
    let selected =
        all_readable(call, candidates(call, &store)?).await?.into_iter().filter(|version| match call.deleted() {
            Deleted::Exclude => !version.deleted,
            Deleted::Include => true,
            Deleted::Only => version.deleted,
        });
    Ok(selected.map(|version| (version.subject.to_string(), version.version)).collect())
}

pub(super) async fn subjects(call: &Call) -> Outcome {
    let subjects: BTreeSet<String> = uses(call).await?.into_iter().map(|(subject, _)| subject).collect();
    respond(call.page(subjects).collect::<Value>())
}

pub(super) async fn versions(call: &Call) -> Outcome {
    let uses = call.page(uses(call).await?);
    respond(uses.map(|(subject, version)| json!({"subject": subject, "version": version})).collect::<Value>())
}

pub(super) async fn ids(call: &Call) -> Outcome {
    let store = call.store().await?;
    let versions = match candidates(call, &store) {
        Err(error) if error.code == ErrorCode::SchemaNotFound && !call.is_stale() => Vec::new(),
        found => all_readable(call, found?).await?,
    };
    let ids: BTreeSet<(&str, i32)> = versions.iter().map(|version| (version.subject.context(), version.id)).collect();
    respond(ids.into_iter().map(|(context, id)| json!({"context": context, "id": id})).collect::<Value>())
}

pub(super) async fn list(call: &Call) -> Outcome {
    let (store, _turn) = (call.store().await?, call.list_turn().await?);
    let prefix = call.subject_prefix("")?;
    let aliases = readable_aliases(call, &store, &prefix).await?;
    let mut versions = store.schemas_including(
        &prefix,
        |subject| aliases.contains_key(subject),
        call.deleted(),
        call.flag("latestOnly"),
    );
    if let Some(rule_type) = call.parameter("ruleType") {
        versions.retain(|version| version.schema.has_rule_of_type(rule_type));
    }
    let versions = call.permissions.readable(versions, |version| &version.subject).await?;
    let versions: Vec<Version> = call.page(versions).cloned().collect();
    let bytes = versions.iter().map(|version| version.schema.text.len()).sum();
    let has_new_fields = call.has_header(NEW_FIELDS_HEADER);
    let text =
        call.instance.workers.run(&call.limit_key, bytes, move |_| print_list(&versions, &aliases, has_new_fields));
    Ok(text_response(text.await?))
}

/// The names of aliases, by their target.
type Aliases = BTreeMap<Subject, Vec<String>>;

/// The aliases with this prefix, if the request asks for them.
async fn readable_aliases(call: &Call, store: &Store, prefix: &str) -> Result<Aliases, ApiError> {
    let mut by_target = Aliases::new();
    if call.flag("aliases") {
        let aliases = call.permissions.readable(store.aliases(prefix), |alias| alias).await?;
        let subjects: BTreeSet<Subject> = store.subjects(":*:", call.deleted()).into_iter().collect();
        let by_name: BTreeMap<&str, &Subject> = subjects.iter().rev().map(|one| (one.name(), one)).collect();
        for alias in aliases {
            let mut target = store.resolve_alias(&alias);
            // Readers then find the same name in another context. An import learns of an alias only from this list.
            if target.is_in_default_context() && !subjects.contains(&target) {
                target = by_name.get(target.name()).copied().cloned().unwrap_or(target);
            }
            by_target.entry(target).or_default().push(alias.to_string());
        }
    }
    Ok(by_target)
}

fn print_list(versions: &[Version], aliases: &Aliases, has_new_fields: bool) -> Result<String, Error> {
    let mut text = "[".to_owned();
    for (index, version) in versions.iter().enumerate() {
        text.extend((index > 0).then_some(','));
        let mut fields = version_fields(version, has_new_fields);
        fields.extend(aliases.get(&version.subject).map(|names| ("aliases".to_owned(), json!(names))));
        text.push_str(&Value::from(fields).to_string());
        if text.len() >= MAX_LIST_BYTES {
            let message = format!("The list exceeds {} MiB; use offset and limit.", MAX_LIST_BYTES >> 20);
            return Err(Error::new(ErrorCode::TooLarge, message));
        }
    }
    Ok(text + "]")
}
