// SPDX-License-Identifier: Apache-2.0
//! Copies one registry into another, using the target's IMPORT mode. Each run compares the two registries, and changes
//! only what differs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use odradek_http::Method;
use serde::Serialize;
use serde_json::{Value, json};

use crate::connection::{Registry, percent_encode, subject_segment};
use crate::contexts::{alias_in, scope_of};
use crate::error::{Error, if_found};
use crate::subjects::{Reference, SubjectVersion, context_of};

/// The texts of the source, which are in memory to be ordered: 500,000 schemas of 2 KB.
const MAX_SOURCE_BYTES: usize = 1 << 30;
/// Subjects in one response during the search for aliases. Their latest schemas may have 160 KB on average.
const ALIAS_PAGE_SUBJECTS: usize = 50;
const IMPORT_MODE: &str = "IMPORT";
/// Exists for a moment: the API has no other way to mark an id as used.
const PLACEHOLDER_SUBJECT: &str = "_deleted_id";

/// What an import has done.
#[derive(Debug, Default, Serialize)]
pub struct ImportReport {
    /// Subjects of the source.
    pub subjects: usize,
    /// Versions that were added to the target.
    pub imported: usize,
    /// Versions that the target had before.
    pub present: usize,
    /// Versions that were soft-deleted, as in the source.
    pub deleted: usize,
    /// What the target has refused, each with its object and reason.
    pub failures: Vec<String>,
}

/// The content of a registry.
#[derive(Debug)]
pub struct Snapshot {
    /// Each after its references, and after the earlier versions of its subject.
    versions: Vec<SubjectVersion>,
    subjects: BTreeMap<String, Subject>,
    /// The settings of the registry and of its contexts, by path.
    configs: Vec<(String, Value)>,
    /// For each context whose highest id is permanently deleted: one of its versions, and that id.
    deleted_ids: Vec<(SubjectVersion, i64)>,
    /// Why aliases without versions may be missing from `subjects`.
    alias_error: Option<Error>,
}

#[derive(Debug)]
struct Subject {
    /// The versions that are not deleted.
    live: Vec<i32>,
    /// With the soft-deleted ones.
    stored: Vec<i32>,
    config: Option<Value>,
    mode: Option<String>,
}

fn path(resource: &str, subject: &str) -> String {
    format!("/{resource}/{}", subject_segment(subject))
}

impl Subject {
    async fn read(registry: &Registry, name: &str) -> Result<Self, Error> {
        let config: Option<Value> = if_found(registry.get(&path("config", name)).await)?;
        // In this order, a version that is registered meanwhile does not look deleted.
        let (stored, live) = if config.as_ref().and_then(alias_in).is_some() {
            let numbers = |all: Vec<SubjectVersion>| all.iter().map(|one| one.version).collect::<Vec<_>>();
            (numbers(registry.own_versions(name, true).await?), numbers(registry.own_versions(name, false).await?))
        } else {
            (registry.stored_versions(name).await?, registry.versions(name).await?)
        };
        let mode: Option<Value> = if_found(registry.get(&path("mode", name)).await)?;
        Ok(Self { live, stored, config, mode: mode.and_then(|body| Some(body["mode"].as_str()?.to_owned())) })
    }
}

impl Snapshot {
    /// Reads all subjects that the account may read, in all contexts. Changes nothing.
    ///
    /// # Errors
    /// Fails if the source is unavailable or rejects a request, or if its schemas exceed 1 GiB.
    pub async fn read(source: &Registry) -> Result<Self, Error> {
        let mut names: BTreeSet<String> = source.get("/subjects?deleted=true").await?;
        let mut configs = vec![("/config".to_owned(), source.get("/config").await?)];
        let contexts: Vec<String> = if_found(source.get("/contexts").await)?.unwrap_or_default();
        for context in contexts {
            let Some(context) = Some(context.trim_matches(':')).filter(|context| *context != ".") else { continue };
            let prefix = format!(":{context}:");
            names.append(
                &mut source.get(&format!("/subjects?deleted=true&subjectPrefix={}", percent_encode(&prefix))).await?,
            );
            let path = path("config", &prefix);
            configs.extend(if_found(source.get(&path).await)?.map(|config| (path, config)));
        }
        let alias_error = add_aliases(source, &mut names).await.err();
        let (mut subjects, mut queues, mut bytes) = (BTreeMap::new(), Vec::new(), 0);
        for name in names {
            let (subject, mut queue) = (Subject::read(source, &name).await?, VecDeque::new());
            for number in &subject.stored {
                let version = SubjectVersion { subject: name.clone(), ..source.own_version(&name, *number).await? };
                bytes += version.definition.schema.len();
                if bytes > MAX_SOURCE_BYTES {
                    return Err(Error::Invalid(
                        "the schemas exceed 1 GiB; copy the topic `_schemas` instead".to_owned(),
                    ));
                }
                queue.push_back(version);
            }
            queues.push(queue);
            subjects.insert(name, subject);
        }
        let versions = order(queues);
        let deleted_ids = deleted_ids(source, &versions).await?;
        Ok(Self { versions, subjects, configs, deleted_ids, alias_error })
    }

    /// Adds what the target lacks, with the same ids and versions. Replaces no schema, and goes on after a refused one.
    ///
    /// # Errors
    /// Fails if the target's subjects cannot be read, or on an error that affects all requests, such as an unavailable
    /// target. After an error, subjects may stay in the mode IMPORT until the next run.
    pub async fn import(&self, target: &Registry) -> Result<ImportReport, Error> {
        let report = ImportReport { subjects: self.subjects.len(), ..ImportReport::default() };
        let mut import = Import { target, opened: BTreeSet::new(), report };
        import.report.failures.extend(self.alias_error.as_ref().map(|error| format!("aliases of the source: {error}")));
        let mut before = BTreeMap::new();
        for name in self.subjects.keys() {
            before.insert(name, Subject::read(target, name).await?);
        }
        let (mut deletions, mut refused) = (Vec::new(), BTreeMap::new());
        for version in &self.versions {
            let (wanted, found) = (&self.subjects[&version.subject], &before[&version.subject]);
            let [is_wanted, is_stored, is_live] =
                [&wanted.live, &found.stored, &found.live].map(|all| all.contains(&version.version));
            let mut references = version.definition.references.iter().flatten();
            let missing = references
                .find_map(|one| refused.get(&(one.qualified_subject(&version.subject), one.version)).copied());
            let outcome = if let Some(missing) = missing {
                // The target may have another schema there, which would change the meaning of this id.
                Err(Error::Invalid(format!("it refers to {}, which is not imported", describe(missing))))
            } else if found.config.as_ref().and_then(alias_in).is_some() && (!is_stored || (is_live && !is_wanted)) {
                Err(Error::Invalid(
                    "the subject is an alias in the target, which would change another subject".to_owned(),
                ))
            } else if !is_stored {
                import.add(version).await
            } else if is_wanted && !is_live {
                Err(Error::Invalid("the target has deleted this version".to_owned()))
            } else {
                import.compare(version).await
            };
            if outcome.is_err() {
                refused.insert((version.subject.clone(), version.version), version);
            } else if !is_wanted && (is_live || !is_stored) {
                deletions.push(version);
            }
            import.note(&describe(version), outcome)?;
        }
        // A version cannot be deleted before those that refer to it.
        for version in deletions.into_iter().rev() {
            let outcome = import.delete(version).await;
            import.note(&describe(version), outcome)?;
        }
        for (name, wanted) in &self.subjects {
            let outcome = import.finish_subject(name, wanted, &before[name]).await;
            import.note(&format!("settings of {name}"), outcome)?;
        }
        for (version, id) in &self.deleted_ids {
            import.note(&format!("the deleted id {id}"), reserve_id(target, version, *id).await)?;
        }
        import.reserve_refused_ids(refused.into_values().collect()).await?;
        for (path, config) in &self.configs {
            if if_found(target.get::<Value>(path).await)?.as_ref() != Some(config) {
                import.note(path, set_config(target, path, config).await)?;
            }
        }
        Ok(import.report)
    }
}

/// Adds the aliases of these subjects, which `/subjects` lists only if they have versions of their own. Without its
/// alias, the ids in a topic could be resolved in another context.
async fn add_aliases(source: &Registry, names: &mut BTreeSet<String>) -> Result<(), Error> {
    let query = format!("aliases=true&latestOnly=true&deleted=true&subjectPrefix=:*:&limit={ALIAS_PAGE_SUBJECTS}");
    for offset in (0..names.len()).step_by(ALIAS_PAGE_SUBJECTS) {
        let page = match source.get::<Vec<Value>>(&format!("/schemas?{query}&offset={offset}")).await {
            // A registry that does not know the request has no aliases.
            Err(Error::Refused { status: 400 | 404 | 405 | 422, .. }) => break,
            page => page?,
        };
        let aliases = page.iter().filter_map(|version| version["aliases"].as_array()).flatten();
        names.extend(aliases.filter_map(Value::as_str).map(str::to_owned));
        if page.len() != ALIAS_PAGE_SUBJECTS {
            break;
        }
    }
    Ok(())
}

/// Merges the versions of the subjects. Ids give no order: a schema may be older than the version that it refers to.
fn order(mut queues: Vec<VecDeque<SubjectVersion>>) -> Vec<SubjectVersion> {
    let mut waiting: BTreeSet<_> = queues.iter().flatten().map(|one| (one.subject.clone(), one.version)).collect();
    let mut ordered = Vec::new();
    loop {
        let before = ordered.len();
        for queue in &mut queues {
            while let Some(next) = queue.front() {
                let waits = |one: &Reference| waiting.contains(&(one.qualified_subject(&next.subject), one.version));
                if next.definition.references.iter().flatten().any(waits) {
                    break;
                }
                waiting.remove(&(next.subject.clone(), next.version));
                ordered.extend(queue.pop_front());
            }
        }
        if ordered.len() == before {
            // Only cycles remain, which the target refuses.
            ordered.extend(queues.into_iter().flatten());
            return ordered;
        }
    }
}

/// The highest id that the context of a version has ever had, if the registry tells it.
async fn max_id(registry: &Registry, version: &SubjectVersion) -> Result<Option<i64>, Error> {
    // The subject itself could lead to another context.
    let path =
        format!("/schemas/ids/{}?fetchMaxId=true&subject={}", version.id, percent_encode(&scope_of(&version.subject)));
    Ok(if_found(registry.get::<Value>(&path).await)?.and_then(|body| body["maxId"].as_i64()))
}

async fn has_id(registry: &Registry, context: Option<&str>, id: i64) -> Result<bool, Error> {
    let query = context.map_or_default(|name| format!("?subject=:.{}:", percent_encode(name)));
    Ok(if_found(registry.get::<Value>(&format!("/schemas/ids/{id}{query}")).await)?.is_some())
}

/// See [`Snapshot::deleted_ids`].
async fn deleted_ids(source: &Registry, versions: &[SubjectVersion]) -> Result<Vec<(SubjectVersion, i64)>, Error> {
    let contexts: BTreeMap<_, _> = versions.iter().map(|version| (context_of(&version.subject), version)).collect();
    let mut deleted = Vec::new();
    for (context, version) in contexts {
        let Some(id) = max_id(source, version).await? else { continue };
        if !has_id(source, context, id).await? {
            deleted.push((version.clone(), id));
        }
    }
    Ok(deleted)
}

/// Lets the ids in the context of `version` continue behind `id`, which old records may still have.
async fn reserve_id(target: &Registry, version: &SubjectVersion, id: i64) -> Result<(), Error> {
    let subject = scope_of(&version.subject) + PLACEHOLDER_SUBJECT;
    if max_id(target, version).await? < Some(id) && !has_id(target, context_of(&version.subject), id).await? {
        set_mode(target, &subject, Some(IMPORT_MODE)).await?;
        let schema = json!({"type": "fixed", "name": format!("DeletedId{id}"), "size": 0});
        let body = json!({"schema": schema.to_string(), "id": id, "version": id});
        target.send(Method::POST, &format!("{}/versions", path("subjects", &subject)), &body).await?;
    }
    // Also the placeholder of an interrupted run.
    if !target.stored_versions(&subject).await?.is_empty() {
        target.delete(&subject, None, true).await?;
        set_mode(target, &subject, None).await?;
    }
    Ok(())
}

fn describe(version: &SubjectVersion) -> String {
    format!("version {} of {} (id {})", version.version, version.subject, version.id)
}

struct Import<'a> {
    target: &'a Registry,
    /// The subjects that this run has put into the mode IMPORT.
    opened: BTreeSet<String>,
    report: ImportReport,
}

impl Import<'_> {
    /// Reports the failure of one object, and returns an error that all objects would have.
    fn note(&mut self, object: &str, outcome: Result<(), Error>) -> Result<(), Error> {
        match outcome {
            Err(error) if !error.affects_all_requests() => {
                self.report.failures.push(format!("{object}: {error}"));
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Records have the ids of refused versions too, so the target must not give them to new schemas.
    async fn reserve_refused_ids(&mut self, mut refused: Vec<&SubjectVersion>) -> Result<(), Error> {
        refused.sort_by_key(|version| version.id);
        let highest: BTreeMap<_, _> = refused.into_iter().map(|one| (context_of(&one.subject), one)).collect();
        for version in highest.into_values() {
            let outcome = reserve_id(self.target, version, version.id.into()).await;
            self.note(&format!("the id {}", version.id), outcome)?;
        }
        Ok(())
    }

    async fn open(&mut self, subject: &str) -> Result<(), Error> {
        if !self.opened.contains(subject) {
            set_mode(self.target, subject, Some(IMPORT_MODE)).await?;
            self.opened.insert(subject.to_owned());
        }
        Ok(())
    }

    async fn add(&mut self, version: &SubjectVersion) -> Result<(), Error> {
        self.open(&version.subject).await?;
        let mut body = json!(version.definition);
        body["id"] = version.id.into();
        body["version"] = version.version.into();
        self.target.send(Method::POST, &format!("{}/versions", path("subjects", &version.subject)), &body).await?;
        // A registry may confirm a schema that it has under another id or version.
        self.read_with_same_id(version).await?;
        self.report.imported += 1;
        Ok(())
    }

    async fn read_with_same_id(&self, version: &SubjectVersion) -> Result<SubjectVersion, Error> {
        let found = self.target.own_version(&version.subject, version.version).await?;
        if found.id != version.id {
            return Err(Error::Invalid(format!("the target has this version with id {}", found.id)));
        }
        Ok(found)
    }

    async fn compare(&mut self, version: &SubjectVersion) -> Result<(), Error> {
        // Registries spell the same schema differently.
        if self.read_with_same_id(version).await?.definition != version.definition {
            let same = if_found(self.target.look_up(&version.subject, &version.definition).await)?;
            if same.is_none_or(|same| same.id != version.id) {
                return Err(Error::Invalid("the target has another schema with this id".to_owned()));
            }
        }
        self.report.present += 1;
        Ok(())
    }

    async fn delete(&mut self, version: &SubjectVersion) -> Result<(), Error> {
        self.open(&version.subject).await?;
        self.target.delete(&version.subject, Some(version.version), false).await?;
        self.report.deleted += 1;
        Ok(())
    }

    /// Copies the settings, and ends the mode IMPORT, also that of an interrupted run.
    async fn finish_subject(&mut self, name: &str, wanted: &Subject, before: &Subject) -> Result<(), Error> {
        let mut configured = Ok(());
        if let Some(config) = wanted.config.as_ref().filter(|_| wanted.config != before.config) {
            self.open(name).await?;
            configured = set_config(self.target, &path("config", name), config).await;
        }
        let mode = wanted.mode.as_deref().or(before.mode.as_deref()).filter(|mode| *mode != IMPORT_MODE);
        if self.opened.contains(name) || mode != before.mode.as_deref() {
            set_mode(self.target, name, mode).await?;
        }
        configured
    }
}

async fn set_mode(registry: &Registry, subject: &str, mode: Option<&str>) -> Result<(), Error> {
    let path = path("mode", subject);
    match mode {
        Some(mode) => registry.send(Method::PUT, &format!("{path}?force=true"), &json!({"mode": mode})).await.map(drop),
        // Deleting the last version of a subject has removed its mode.
        None => if_found(registry.send(Method::DELETE, &path, &Value::Null).await).map(drop),
    }
}

/// The level has another name in a request than in a response.
async fn set_config(registry: &Registry, path: &str, config: &Value) -> Result<(), Error> {
    let mut body = config.as_object().cloned().unwrap_or_default();
    if let Some(level) = body.remove("compatibilityLevel") {
        body.insert("compatibility".to_owned(), level);
    }
    registry.send(Method::PUT, path, &body.into()).await.map(drop)
}
