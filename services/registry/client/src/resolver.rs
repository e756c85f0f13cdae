// SPDX-License-Identifier: Apache-2.0
//! Finds or registers the schemas that a service's callers use to write records. Cache entries are kept separately for
//! each caller.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_records::SchemaId;
use odradek_registry_formats::{Format, Json, Notation, Schema};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::cache::{Cache, Entry};
use crate::connection::Registry;
use crate::contexts::{Located, name_of};
use crate::encoder::{SchemaChoice, check_message};
use crate::error::{Error, if_found};
use crate::framing::with_id;
use crate::loader::{Loader, in_time};
use crate::subjects::Definition;

/// How long a result is used without a request: the delay of a new latest version and of a revoked permission.
const LIFETIME: Duration = Duration::from_secs(1);
/// The same for a known schema while the registry is down. A lookup then takes up to 15 s, a fifth of the time.
const OUTAGE_LIFETIME: Duration = Duration::from_mins(1);

/// What a writer says about its schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector {
    pub subject: SubjectName,
    pub source: SchemaSource,
    /// The Protobuf message to write, with or without its package. The default is the first message of the file.
    pub message: Option<String>,
}

/// The subject of a [`Selector`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectName {
    Exact(String),
    /// This prefix, and then `Schema::record_name`.
    OfRecord(String),
}

/// The schema of a [`Selector`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaSource {
    Registered(SchemaChoice),
    /// Is registered unless the subject has it. `format` is a `schemaType`.
    Text {
        format: &'static str,
        text: String,
    },
}

/// A schema with its place in the registry.
#[derive(Debug)]
pub struct ResolvedSchema {
    pub id: i32,
    /// The subject and the version. `None` for an id that only other subjects have.
    pub version: Option<(String, i32)>,
    /// The estimated memory of the schema.
    pub bytes: usize,
    schema: Schema,
    message: Option<String>,
    loader: Loader,
}

impl ResolvedSchema {
    /// The language of the schema.
    pub fn format(&self) -> Format {
        self.schema.format()
    }

    /// Encodes JSON in Confluent's wire format. With JSON Schema, the text is validated and stays as it is. May block.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the input is malformed, does not match the schema, or is too complex to encode.
    pub fn encode(&self, notation: Notation, json: &[u8]) -> Result<Bytes, Error> {
        let json = str::from_utf8(json).map_err(|error| Error::Invalid(error.to_string()))?;
        self.loader.convert(|budget| {
            let payload =
                self.schema.encode_as(notation, &Json::parse(json, budget)?, self.message.as_deref(), budget)?;
            Ok(with_id(self.id, if self.format() == Format::Json { json.as_bytes() } else { &payload }).into())
        })
    }
}

/// By caller and selector.
type Results = Cache<(Option<String>, Arc<Selector>), ResolvedSchema>;

/// Resolves selectors.
#[derive(Debug)]
pub struct Resolver {
    loader: Loader,
    results: Mutex<Results>,
    max_bytes: usize,
}

impl Resolver {
    /// `max_bytes` bounds the cache, which is separate from that of the loader.
    pub fn new(loader: Loader, max_bytes: usize) -> Self {
        Self { loader, results: Mutex::default(), max_bytes }
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock()
    }

    /// The result of [`Self::resolve`], if that needs no request.
    ///
    /// # Errors
    /// Returns the cached error if the registry was unavailable during a recent lookup.
    pub fn cached(&self, registry: &Registry, selector: &Arc<Selector>) -> Option<Result<Arc<ResolvedSchema>, Error>> {
        let key = (registry.caller.clone(), Arc::clone(selector));
        self.results().get(&key).filter(|entry| entry.expires > Instant::now()).map(|entry| entry.schema.clone())
    }

    /// The schema that the last lookup has found, however long ago that was.
    pub fn known(&self, registry: &Registry, selector: &Arc<Selector>) -> Option<Arc<ResolvedSchema>> {
        self.results().get(&(registry.caller.clone(), Arc::clone(selector)))?.schema.clone().ok()
    }

    /// Finds or registers a schema with the account of `registry`, within 15 s.
    ///
    /// # Errors
    /// Fails if the schema is invalid or is not found, or if the registry rejects the request. An unavailable registry
    /// is an error only if no earlier result is cached.
    pub async fn resolve(&self, registry: &Registry, selector: &Arc<Selector>) -> Result<Arc<ResolvedSchema>, Error> {
        if let Some(result) = self.cached(registry, selector) {
            return result;
        }
        let requested = Instant::now();
        let found = in_time(self.look_up(registry, selector)).await;
        let (key, mut results) = ((registry.caller.clone(), Arc::clone(selector)), self.results());
        let known = results.get(&key).and_then(|entry| entry.schema.clone().ok());
        let is_down = matches!(found, Err(Error::Unavailable(_) | Error::Refused { status: 408 | 429 | 500.., .. }));
        let (result, lifetime) = match known {
            Some(known) if is_down => (Ok(known), OUTAGE_LIFETIME),
            // The caller may repair the cause, and repeat its request at once.
            _ if found.is_err() && !is_down => (found.map(Arc::new), Duration::ZERO),
            _ => (found.map(Arc::new), LIFETIME),
        };
        let bytes = selector.memory_bytes() + result.as_ref().map_or(0, |schema| schema.bytes);
        let schema = result.clone().map_err(Error::shortened);
        results.insert(key, Entry { schema, bytes, expires: Instant::now() + lifetime, requested }, self.max_bytes);
        result
    }

    async fn look_up(&self, registry: &Registry, selector: &Selector) -> Result<ResolvedSchema, Error> {
        // A prefix selects the default context.
        let (SubjectName::Exact(context) | SubjectName::OfRecord(context)) = &selector.subject;
        let loader = self.loader.clone();
        let (id, version, (schema, bytes)) = match &selector.source {
            SchemaSource::Registered(SchemaChoice::Version(version)) => {
                let found = registry.version_to_write(&selector.subject_for(None)?, *version).await?;
                (found.id, Some((found.subject.clone(), found.version)), loader.parse(registry, found.into()).await?)
            }
            SchemaSource::Registered(SchemaChoice::Id(id)) => {
                let parsed = loader.load(registry, context, SchemaId::Number(*id)).await?;
                let subject = selector.subject_for(parsed.0.record_name())?;
                let versions = if_found(registry.versions_of_id(*id, &subject).await)?.unwrap_or_default();
                let is_listed = versions.iter().any(|(name, _)| *name == subject);
                let subject = if is_listed { subject } else { registry.preferred_subject(&subject).await? };
                let version = versions.into_iter().find(|(name, _)| name_of(name) == name_of(&subject));
                (*id, version.map(|(name, number)| (name, number as i32)), parsed)
            }
            SchemaSource::Text { format, text } => {
                let definition = Definition {
                    schema: text.clone(),
                    schema_type: Some((*format).to_owned()),
                    ..Definition::default()
                };
                // The text has no references, so an alias makes no difference.
                let located = Located { subject: context.clone(), definition: definition.clone() };
                let parsed = loader.parse(registry, located).await?;
                let subject = selector.subject_for(parsed.0.record_name())?;
                let found = registry.find_or_register(&subject, &definition).await?;
                (found.id, Some((subject, found.version)), parsed)
            }
        };
        check_message(id, &schema, selector.message.as_deref())?;
        Ok(ResolvedSchema { id, version, bytes, schema, message: selector.message.clone(), loader })
    }
}

impl Selector {
    /// The size of its texts.
    pub fn memory_bytes(&self) -> usize {
        let (SubjectName::Exact(name) | SubjectName::OfRecord(name)) = &self.subject;
        let text_bytes = if let SchemaSource::Text { text, .. } = &self.source { text.len() } else { 0 };
        name.len() + text_bytes + self.message.as_ref().map_or(0, String::len)
    }

    fn subject_for(&self, record_name: Option<&str>) -> Result<String, Error> {
        match (&self.subject, record_name) {
            (SubjectName::Exact(name), _) => Ok(name.clone()),
            (SubjectName::OfRecord(prefix), Some(name)) => Ok(format!("{prefix}{name}")),
            (SubjectName::OfRecord(_), None) => {
                Err(Error::Invalid("this strategy needs the text or the id of a schema that has a name".to_owned()))
            }
        }
    }
}
