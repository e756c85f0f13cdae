// SPDX-License-Identifier: Apache-2.0
//! Decides the outcome of every write. Given a command and the state of the whole log, it returns the records of one
//! batch and a reply. Nothing here parses a schema.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Store, names, not_permitted};
use crate::attributes;
use crate::bounds::{MAX_CONTEXTS, MAX_VERSIONS};
use crate::config::{Config, ConfigUpdate, Mode};
use crate::error::{Error, ErrorCode};
use crate::jumps::Jumps;
use crate::planted::{Planted, PlantedBug};
use crate::record::{Key, Record};
use crate::schema::{Guid, Schema, Version};
use crate::subject::{Deleted, GLOBAL_CONTEXT, Subject, VersionSelector};

/// The referring versions that the error of a delete names: a few lines, and at most about 10 KB.
const MAX_NAMED_REFERRERS: usize = 10;

/// A change. For a configuration or a mode, `subject` may be a whole context.
#[derive(Clone, Debug)]
pub enum Command {
    /// Adds a version; from [`Store::prepare`].
    Register(Box<Registration>),
    /// Deletes one version. A permanent delete has to follow a soft one.
    DeleteVersion { subject: Subject, version: VersionSelector, permanent: bool },
    /// Deletes all versions, in the same two steps.
    DeleteSubject { subject: Subject, permanent: bool },
    /// Changes or removes the settings that `config` names, and keeps the others.
    SetConfig { subject: Subject, config: ConfigUpdate },
    /// Returns to the inherited configuration.
    DeleteConfig { subject: Subject },
    /// Sets the mode. `force` allows an import beside existing versions.
    SetMode { subject: Subject, mode: Mode, force: bool },
    /// Returns to the inherited mode, even if the subject has no mode of its own.
    ClearMode { subject: Subject },
    /// Returns to the inherited mode, and replies with the old one. `recursive` includes the subjects of a context.
    DeleteMode { subject: Subject, recursive: bool },
    /// Deletes a context that contains no versions. Its ids are not used again.
    DeleteContext { context: Subject },
}

impl Command {
    /// The subject or the context that it changes.
    pub fn subject(&self) -> &Subject {
        match self {
            Self::Register(new) => &new.subject,
            Self::DeleteVersion { subject, .. }
            | Self::DeleteSubject { subject, .. }
            | Self::SetConfig { subject, .. }
            | Self::DeleteConfig { subject }
            | Self::SetMode { subject, .. }
            | Self::ClearMode { subject }
            | Self::DeleteMode { subject, .. }
            | Self::DeleteContext { context: subject } => subject,
        }
    }

    /// An estimate of its memory, which can be far more than its request: a version inherits from the store.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Register(new) => {
                new.schema.memory_bytes()
                    + new.schema.reference_bytes()
                    + new.basis.config.memory_bytes()
                    + size_of_val(new.basis.versions.as_slice())
            }
            Self::SetConfig { config, .. } => config.memory_bytes(),
            _ => 0,
        }
    }
}

/// The result of a command that was not refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The new version.
    Registered(Version),
    /// The body of the response.
    Done(Value),
    /// The checks of [`Store::prepare`] are out of date, and nothing was written. Prepare the request again.
    Stale,
}

/// A checked schema that only lacks its id.
#[derive(Clone, Debug)]
pub struct Registration {
    subject: Subject,
    version: i32,
    imported_id: Option<i32>,
    guid: Guid,
    schema: Arc<Schema>,
    basis: Basis,
}

impl Registration {
    pub(super) fn new(
        store: &Store,
        subject: &Subject,
        version: i32,
        imported_id: Option<i32>,
        schema: Schema,
    ) -> Self {
        let basis = Basis::of(store, subject, &schema);
        Self { subject: subject.clone(), version, imported_id, guid: schema.guid(), schema: Arc::new(schema), basis }
    }
}

/// All that the checks of a registration have read. Indirect references cannot change while the direct ones exist.
#[derive(Clone, PartialEq, Debug)]
struct Basis {
    /// The offsets of the subject's versions and of the references, and whether each is soft-deleted.
    versions: Vec<(i64, bool)>,
    config: Config,
    mode: Mode,
}

impl Basis {
    fn of(store: &Store, subject: &Subject, schema: &Schema) -> Self {
        let targets =
            schema.references.iter().filter_map(|used| store.versions.get(&used.target(subject), used.version));
        let versions = store.versions.of_subject(subject).chain(targets);
        Self {
            versions: versions.map(|version| (version.offset, version.deleted)).collect(),
            config: store.effective_config(subject),
            mode: store.effective_mode(subject),
        }
    }
}

/// The records to append, and the reply once they are read back.
type Decision = Result<(Vec<Record>, Reply), Error>;

impl Store {
    /// Valid only if the records become the next ones of the log. A registration needs `jumps`, the number of times
    /// that the cluster's producer ids have jumped.
    pub(crate) fn decide(&self, command: &Command, jumps: &Jumps, planted: Planted) -> Decision {
        match command {
            Command::Register(new) => {
                let is_stale = new.basis != Basis::of(self, &new.subject, &new.schema);
                let is_stale = is_stale && !planted.has(PlantedBug::StaleCheckAccepted);
                if is_stale {
                    return Ok((Vec::new(), Reply::Stale));
                }
                self.register(new, jumps)
            }
            Command::DeleteVersion { subject, version, permanent } => {
                self.delete_version(subject, *version, *permanent, planted)
            }
            Command::DeleteSubject { subject, permanent } => self.delete_subject(subject, *permanent, planted),
            Command::SetConfig { subject, config } => {
                self.check_writable(subject)?;
                names::check_alias(subject, config.alias().unwrap_or_default())?;
                let old = self.configs.get(subject);
                let new = config.apply_to(old.cloned().unwrap_or_default());
                attributes::check_size(&new.to_json())?;
                if old.is_none_or(|old| old.memory_bytes() < new.memory_bytes()) {
                    self.check_capacity(subject)?;
                }
                Ok((vec![Record::config(subject, &new)], Reply::Done(new.to_request_json())))
            }
            Command::DeleteConfig { subject } => {
                let old = self.config(subject, false).map_err(|_| subject.not_found())?;
                self.check_writable(subject)?;
                Ok((self.tombstones(&Key::Config(subject.clone())), Reply::Done(old.to_json())))
            }
            Command::SetMode { subject, mode, force } => self.set_mode(subject, *mode, *force),
            Command::ClearMode { subject } => {
                Ok((self.tombstones(&Key::Mode(subject.clone())), Reply::Done(json!({"mode": null}))))
            }
            Command::DeleteMode { subject, recursive } => self.delete_mode(subject, *recursive),
            Command::DeleteContext { context } => self.delete_context(context),
        }
    }

    fn register(&self, new: &Registration, jumps: &Jumps) -> Decision {
        let (subject, context) = (&new.subject, new.subject.context());
        self.check_capacity(subject)?;
        self.check_guid(new)?;
        if self.versions.of_subject(subject).count() >= MAX_VERSIONS {
            return Err(not_permitted(format!(
                "Subject {subject} has {MAX_VERSIONS} versions. Delete some permanently"
            )));
        }
        let mut records = Vec::new();
        if !subject.is_in_default_context() && !self.context(context).has_record {
            if self.contexts.size() >= MAX_CONTEXTS && !self.contexts.contains_key(context) {
                return Err(not_permitted(format!("The registry has {MAX_CONTEXTS} contexts and accepts no more")));
            }
            records.push(Record::context(context));
        }
        let known = self.context(context);
        // After a jump the log may lack schemas whose ids are in use.
        let max_id = known.max_id.saturating_add_unsigned(jumps.skipped_ids(&known.jumps));
        let id = self.choose_id(new, max_id)?;
        if *jumps != known.jumps && new.imported_id.is_none() {
            records.push(Record::max_id(context, max_id, jumps));
        }
        let earlier = self.versions.of_subject(subject).filter(|old| old.id == id);
        let version = Version {
            subject: subject.clone(),
            version: new.version,
            id,
            guid: new.guid,
            schema: new.schema.clone(),
            deleted: false,
            timestamp_ms: 0,
            offset: self.next_offset + records.len() as i64,
            first_offset: earlier.filter_map(Version::registration_offset).min(),
        };
        records.push(Record::version(&version));
        // As in Confluent's server, a schema that is registered again replaces its soft-deleted version.
        for old in self.versions.of_subject(subject).filter(|old| old.deleted && old.id == version.id) {
            if new.imported_id.is_none() && self.versions.referring_to(old).next().is_none() {
                records.extend(self.tombstones(&Key::Schema(subject.clone(), old.version)));
            }
        }
        Ok((records, Reply::Registered(version)))
    }

    /// A GUID covers the parts of a schema without separators, so a writer can construct a second schema for it. An
    /// import, which only administrators may run, has to reproduce its source even if that contains such a pair.
    fn check_guid(&self, new: &Registration) -> Result<(), Error> {
        let mut others = self.versions.with_guid(new.guid).peekable();
        if new.imported_id.is_some() || others.peek().is_none() || others.any(|other| other.schema == new.schema) {
            return Ok(());
        }
        Err(not_permitted(format!(
            "A different schema already has the GUID {}. Change the schema, for example by adding a metadata property",
            new.guid
        )))
    }

    fn choose_id(&self, new: &Registration, max_id: i32) -> Result<i32, Error> {
        let (subject, context) = (&new.subject, new.subject.context());
        let is_taken = |id| self.versions.first_with_id(context, id).is_some_and(|first| first.schema != new.schema);
        if let Some(id) = new.imported_id {
            if is_taken(id) {
                return Err(not_permitted(format!("Overwrite new schema with id {id} is not permitted.")));
            }
            if self.versions.get(subject, new.version).is_some_and(|old| old.id != id) {
                return Err(not_permitted(format!("Version {} of subject {subject} has another id", new.version)));
            }
            return Ok(id);
        }
        self.versions
            .with_guid(new.guid)
            .find(|other| other.subject.context() == context && !is_taken(other.id))
            .map(|other| other.id)
            .or_else(|| max_id.checked_add(1))
            .ok_or_else(|| not_permitted(format!("Context {context} has used the highest possible id")))
    }

    fn delete_version(
        &self,
        subject: &Subject,
        selector: VersionSelector,
        permanent: bool,
        planted: Planted,
    ) -> Decision {
        let deleted =
            if selector == VersionSelector::Latest && !permanent { Deleted::Exclude } else { Deleted::Include };
        let version = self.version(subject, selector, deleted)?;
        self.check_writable(subject)?;
        let name = format!("Subject '{subject}' Version {}", version.version);
        let codes = (ErrorCode::VersionSoftDeleted, ErrorCode::VersionNotSoftDeleted);
        check_order_of_deletes(&name, version.deleted, permanent, codes)?;
        self.check_unreferenced(version, permanent, None)?;
        let records = if permanent {
            self.delete_permanently(subject, &[version], planted)
        } else {
            let first_offset = version.registration_offset();
            vec![Record::version(&Version { deleted: true, first_offset, ..version.clone() })]
        };
        Ok((records, Reply::Done(version.version.into())))
    }

    fn delete_subject(&self, subject: &Subject, permanent: bool, planted: Planted) -> Decision {
        let mut versions = self.versions(subject, Deleted::Include)?;
        self.check_writable(subject)?;
        let is_deleted = versions.iter().all(|version| version.deleted);
        let codes = (ErrorCode::SubjectSoftDeleted, ErrorCode::SubjectNotSoftDeleted);
        check_order_of_deletes(&format!("Subject '{subject}'"), is_deleted, permanent, codes)?;
        // The record covers soft-deleted versions too, as compaction removes the record that has deleted them.
        let last = versions.last().map_or(0, |last| last.version);
        versions.retain(|version| permanent || !version.deleted);
        for version in &versions {
            self.check_unreferenced(version, permanent, Some(subject))?;
        }
        let records = if permanent {
            self.delete_permanently(subject, &versions, planted)
        } else {
            vec![Record::delete_subject(subject, last)]
        };
        Ok((records, Reply::Done(versions.iter().map(|version| version.version).collect())))
    }

    /// A soft-deleted schema is still read by its id, so its references must not be deleted permanently.
    fn check_unreferenced(&self, target: &Version, permanent: bool, except: Option<&Subject>) -> Result<(), Error> {
        let referrers: Vec<String> = self
            .versions
            .referring_to(target)
            .filter(|user| (permanent || !user.deleted) && Some(&user.subject) != except)
            .take(MAX_NAMED_REFERRERS)
            .map(|user| format!("version {} of {}", user.version, user.subject))
            .collect();
        if !referrers.is_empty() {
            let Version { subject, version, .. } = target;
            let key = format!("{{magic=1,keytype=SCHEMA,subject={subject},version={version}}}");
            return Err(Error::new(
                ErrorCode::Referenced,
                format!("One or more references exist to the schema {key}. They include {}.", referrers.join(", ")),
            ));
        }
        Ok(())
    }

    fn delete_permanently(&self, subject: &Subject, versions: &[&Version], planted: Planted) -> Vec<Record> {
        let mut records = Vec::new();
        let context = self.context(subject.context());
        let is_unrecorded = context.recorded_max_id < context.max_id;
        let is_unrecorded = is_unrecorded && !planted.has(PlantedBug::HighestIdForgotten);
        if is_unrecorded {
            records.push(Record::max_id(subject.context(), context.max_id, &context.jumps));
        }
        let mut keys: Vec<Key> = versions.iter().rev().map(|old| Key::Schema(subject.clone(), old.version)).collect();
        if self.versions.of_subject(subject).count() == versions.len() && !subject.is_context() {
            keys.extend(self.modes.contains_key(subject).then(|| Key::Mode(subject.clone())));
            keys.extend(self.configs.contains_key(subject).then(|| Key::Config(subject.clone())));
        }
        records.extend(keys.iter().flat_map(|key| self.tombstones(key)));
        records
    }

    fn delete_context(&self, scope: &Subject) -> Decision {
        let name = scope.context();
        if self.versions.of_scope(scope).next().is_some() {
            let message = format!("Context {name} is not empty. Delete its subjects permanently first");
            return Err(Error::new(ErrorCode::ContextNotEmpty, message));
        }
        let records =
            if self.context(name).has_record { self.tombstones(&Key::Context(name.to_owned())) } else { Vec::new() };
        Ok((records, Reply::Done(Value::Null)))
    }

    fn delete_mode(&self, scope: &Subject, recursive: bool) -> Decision {
        let old = self.mode(scope, false).ok();
        if old.is_none() && !recursive {
            return Err(scope.not_found());
        }
        let mut records = self.tombstones(&Key::Mode(scope.clone()));
        if recursive && scope.is_context() {
            let subjects = self.modes.keys().filter(|other| other.context() == scope.context() && !other.is_context());
            records.extend(subjects.flat_map(|subject| self.tombstones(&Key::Mode(subject.clone()))));
        }
        Ok((records, Reply::Done(json!({"mode": old.map(Mode::name)}))))
    }

    fn set_mode(&self, scope: &Subject, mode: Mode, force: bool) -> Decision {
        if mode == Mode::Forward && *scope != Subject::of_context(GLOBAL_CONTEXT) {
            return Err(Error::new(ErrorCode::InvalidMode, "Forward mode only supported on global level"));
        }
        if mode == Mode::Import && !force && self.effective_mode(scope) != Mode::Import {
            let has_versions = if scope.context() == GLOBAL_CONTEXT {
                self.versions.all().any(|version| !version.deleted)
            } else {
                self.versions.of_scope(scope).any(|version| !version.deleted)
            };
            if has_versions {
                return Err(not_permitted("Cannot import since found existing subjects".to_owned()));
            }
        }
        // A full registry can still be made read-only, for a migration.
        if *scope != Subject::default() && !self.modes.contains_key(scope) {
            self.check_capacity(scope)?;
        }
        Ok((vec![Record::mode(scope, mode)], Reply::Done(json!({"mode": mode.name()}))))
    }
}

fn check_order_of_deletes(
    name: &str,
    is_deleted: bool,
    permanent: bool,
    (repeated, early): (ErrorCode, ErrorCode),
) -> Result<(), Error> {
    match (is_deleted, permanent) {
        (true, false) => {
            Err(Error::new(repeated, format!("{name} was soft deleted.Set permanent=true to delete permanently")))
        }
        (false, true) => {
            Err(Error::new(early, format!("{name} was not deleted first before being permanently deleted")))
        }
        _ => Ok(()),
    }
}
