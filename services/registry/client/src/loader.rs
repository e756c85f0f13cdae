// SPDX-License-Identifier: Apache-2.0
//! Loads a schema with its references and parses it, within the memory that all readers and writers of a process share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_records::SchemaId;
use odradek_registry_formats::{Budget, Dependency, Format, MAX_DEPENDENCIES, MAX_TOTAL_BYTES, Schema};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cache::Cache;
use crate::connection::{READ_TIMEOUT, Registry};
use crate::contexts::Located;
use crate::error::Error;
use crate::subjects::{Definition, SubjectVersion};

/// The memory that a step of a [`Budget`] stands for.
const STEP_BYTES: usize = 16;
/// The budget of a record that is converted beside any number of others: 64 KiB, or some hundred fields.
pub(crate) const SMALL_RECORD_STEPS: usize = 4096;
/// Timeout for a schema with all its references: one instance may hang, and the next one responds.
const LOAD_TIMEOUT: Duration = READ_TIMEOUT.saturating_add(Duration::from_secs(5));

/// What the decoders and encoders of one registry share. Clones share it too.
#[derive(Clone, Debug)]
pub struct Loader {
    cache: Arc<Mutex<Cache>>,
    /// Held while a whole budget is in use.
    large_work: Arc<Mutex<()>>,
    pub(crate) max_bytes: usize,
}

/// Has the budget of the registry.
impl Default for Loader {
    fn default() -> Self {
        Self::new(Budget::MAX_STEPS * STEP_BYTES)
    }
}

impl Loader {
    /// `max_bytes` bounds the cache, and also the one schema or large record that is in work at a time.
    pub fn new(max_bytes: usize) -> Self {
        Self { cache: Arc::default(), large_work: Arc::default(), max_bytes }
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    /// Blocks until no other thread has a whole budget.
    pub(crate) fn reserve(&self) -> (MutexGuard<'_, ()>, Budget) {
        (self.large_work.lock(), Budget::new(self.max_bytes / STEP_BYTES))
    }

    /// Converts one key or value. Blocks for a whole budget only if a small one is not enough.
    pub(crate) fn convert<T>(&self, convert: impl Fn(&mut Budget) -> Result<T, Error>) -> Result<T, Error> {
        let mut budget = Budget::new(SMALL_RECORD_STEPS);
        let converted = convert(&mut budget);
        if budget.remaining() > 0 {
            return converted;
        }
        let (_memory, mut budget) = self.reserve();
        convert(&mut budget)
    }

    /// Checks a schema and its references without registering it.
    ///
    /// # Errors
    /// Fails if the schema is invalid, or if a reference does not exist or cannot be fetched in time.
    pub async fn validate(&self, registry: &Registry, subject: &str, definition: Definition) -> Result<(), Error> {
        let subject =
            if definition.has_references() { registry.resolve_alias(subject).await? } else { subject.to_owned() };
        in_time(self.parse(registry, Located { subject, definition })).await.map(drop)
    }

    /// As [`Self::parse`], for the schema of an id. The subject selects the context.
    pub(crate) async fn load(
        &self,
        registry: &Registry,
        subject: &str,
        id: SchemaId,
    ) -> Result<(Schema, usize), Error> {
        self.parse(registry, registry.locate(subject, id).await?).await
    }

    /// Loads the schema that a record names, without the cache. `subject` is the subject of the record's topic. Also returns
    /// the estimated memory of the schema, in bytes.
    ///
    /// # Errors
    /// Fails if the registry is late, unavailable or rejects a request, and if the schema is invalid or too large.
    /// [`Error::is_unknown_id`] tells whether the schema does not exist.
    pub async fn load_for_record(
        &self,
        registry: &Registry,
        subject: &str,
        id: SchemaId,
    ) -> Result<(Schema, usize), Error> {
        in_time(self.load(registry, subject, id)).await
    }

    /// Parses on a thread that may block. Also returns the estimated memory of the schema, in bytes.
    pub(crate) async fn parse(&self, registry: &Registry, located: Located) -> Result<(Schema, usize), Error> {
        let Located { subject, definition } = located;
        let format = Format::from_name(definition.format())
            .ok_or_else(|| Error::Invalid(format!("the format {} is not supported", definition.format())))?;
        let (texts, loader) = (dependencies(registry, &subject, &definition).await?, self.clone());
        let parsed = spawn_blocking(move || {
            let (_memory, mut budget) = loader.reserve();
            let dependencies: Vec<_> = texts.iter().map(|(name, text)| Dependency { name, text }).collect();
            let schema = Schema::parse(format, &definition.schema, &dependencies, &mut budget)?;
            Ok((schema, loader.max_bytes - budget.remaining() * STEP_BYTES))
        });
        parsed.await.map_err(|error| Error::Invalid(error.to_string()))?
    }
}

/// Fails if the id may stand for a different schema than `found` in another context. That schema could have another name
/// for a masked field. `hints` are the subjects of the topics that the record may have been written for.
pub(crate) async fn check_unambiguous(
    registry: &Registry,
    hints: &[&str],
    id: SchemaId,
    found: &Located,
) -> Result<(), Error> {
    for (scope, id) in registry.other_candidates(hints, id, &found.subject).await? {
        let other = registry.locate(&scope, id).await?;
        if other.definition.schema != found.definition.schema
            || dependencies(registry, &other.subject, &other.definition).await?
                != dependencies(registry, &found.subject, &found.definition).await?
        {
            return Err(Error::Invalid("the id stands for different schemas in several contexts".to_owned()));
        }
    }
    Ok(())
}

/// Gives requests a common deadline.
pub(crate) fn in_time<T>(work: impl Future<Output = Result<T, Error>>) -> impl Future<Output = Result<T, Error>> {
    let late = |_| Err(Error::Unavailable(format!("the schema did not arrive within {} s", LOAD_TIMEOUT.as_secs())));
    let work = timeout(LOAD_TIMEOUT, Box::pin(work));
    async move { work.await.unwrap_or_else(late) }
}

/// The names and texts of all direct and indirect references, each once and after its own references.
async fn dependencies(registry: &Registry, subject: &str, root: &Definition) -> Result<Vec<(String, String)>, Error> {
    let (mut ordered, mut names, mut bytes) = (Vec::new(), BTreeSet::new(), root.schema.len());
    // The path from the root: each subject, its references that are not visited yet, and its own name and text.
    let mut path = vec![(subject.to_owned(), root.references.clone().unwrap_or_default().into_iter(), None)];
    while let Some((referrer, references, _)) = path.last_mut() {
        let Some(reference) = references.find(|reference| names.insert(reference.name.clone())) else {
            ordered.extend(path.pop().and_then(|(_, _, dependency)| dependency));
            continue;
        };
        let named = reference.qualified_subject(referrer);
        let SubjectVersion { subject, definition: Definition { schema, references, .. }, .. } =
            registry.own_version(&named, reference.version).await?;
        let references = references.unwrap_or_default();
        bytes += schema.len() + references.iter().map(|one| one.name.len() + one.subject.len()).sum::<usize>();
        if names.len() > MAX_DEPENDENCIES || bytes > MAX_TOTAL_BYTES {
            return Err(Error::Invalid(format!(
                "the references exceed {MAX_DEPENDENCIES} schemas or {MAX_TOTAL_BYTES} bytes"
            )));
        }
        path.push((subject, references.into_iter(), Some((reference.name, schema))));
    }
    Ok(ordered)
}
