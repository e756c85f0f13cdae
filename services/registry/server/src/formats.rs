// SPDX-License-Identifier: Apache-2.0
//! Connects the decision logic of `odradek-registry` to the parsers of `odradek-registry-formats`, and keeps their work
//! within the budget of a request.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use aws_lc_rs::digest::{Context, SHA256};
use odradek_registry::{Direction, Error, ErrorCode, Formats, Resolved, Tags, Validation};
use odradek_registry_formats::{self as formats, Budget, Dependency, Entity, EntityTags, Format, Schema};
use parking_lot::{Mutex, MutexGuard};

/// Cached identities. They fill a hash table of 2 MB.
const MAX_IDENTITIES: usize = 28_000;
/// A request compares its schema with many versions, one at a time. All comparisons together get this number of budgets.
const BUDGETS_PER_REQUEST: usize = 4;
/// SHA-256 takes about one step for this number of bytes.
const HASHED_BYTES_PER_STEP: usize = 128;
/// The memory of one value of metadata, which takes about a step to copy.
const VISITED_BYTES_PER_STEP: usize = 64;

type Digest = [u8; 32];

/// The digests of [`Schema::identity`] of stored schemas, by the digests of their texts; `None` for an invalid schema.
/// With them, a lookup parses only the schema of the request.
#[derive(Default)]
pub(crate) struct Identities(Mutex<HashMap<Digest, Option<Digest>>>);

impl Identities {
    fn entries(&self) -> MutexGuard<'_, HashMap<Digest, Option<Digest>>> {
        self.0.lock()
    }
}

/// The schema of the request.
struct NewSchema {
    source: Resolved,
    parsed: Rc<Schema>,
    /// What parsing has cost, which bounds the memory of `parsed`.
    steps: usize,
    /// Without and with normalisation.
    identities: [Option<Digest>; 2],
}

/// The work on schemas for one request.
pub(crate) struct BoundedFormats<'a> {
    identities: &'a Identities,
    /// The steps of all that is in memory at the same time.
    max_steps: usize,
    remaining_steps: usize,
    new: Option<NewSchema>,
    /// Whether a larger budget may give another result.
    pub(crate) is_exhausted: bool,
}

impl<'a> BoundedFormats<'a> {
    pub(crate) fn new(identities: &'a Identities, max_steps: usize) -> Self {
        Self { identities, max_steps, remaining_steps: max_steps * BUDGETS_PER_REQUEST, new: None, is_exhausted: false }
    }

    /// The text for the parameter `format`.
    pub(crate) fn formatted_text(&mut self, schema: &Resolved, format: &str) -> Result<String, Error> {
        self.spend(|budget| parse(schema, &schema.schema.text, budget)?.formatted_text(format, budget))
    }

    fn spend<T>(&mut self, work: impl FnOnce(&mut Budget) -> Result<T, formats::Error>) -> Result<T, Error> {
        let steps = self.remaining_steps.min(self.max_steps - self.new.as_ref().map_or(0, |new| new.steps));
        let mut budget = Budget::new(steps);
        let outcome = if steps == 0 || self.is_exhausted { Err(formats::Error::TooComplex) } else { work(&mut budget) };
        self.remaining_steps -= steps - budget.remaining();
        outcome.map_err(|error| {
            self.is_exhausted |= error == formats::Error::TooComplex;
            let code = if matches!(error, formats::Error::TooLarge(_)) {
                ErrorCode::TooLarge
            } else {
                ErrorCode::InvalidSchema
            };
            Error::new(code, format!("Invalid schema: {error}"))
        })
    }

    fn parse_new(&mut self, source: &Resolved) -> Result<&mut NewSchema, Error> {
        if let Some(known) = self.new.take().filter(|known| known.source == *source) {
            return Ok(self.new.insert(known));
        }
        let before = self.remaining_steps;
        let parsed = Rc::new(self.spend(|budget| parse(source, &source.schema.text, budget))?);
        let steps = before - self.remaining_steps;
        Ok(self.new.insert(NewSchema { source: source.clone(), parsed, steps, identities: [None; 2] }))
    }

    fn new_identity(&mut self, source: &Resolved, normalize: bool) -> Result<Digest, Error> {
        let new = self.parse_new(source)?;
        if let Some(known) = new.identities[usize::from(normalize)] {
            return Ok(known);
        }
        let parsed = Rc::clone(&new.parsed);
        let found = self.spend(|budget| identity(source, &parsed, normalize, budget))?;
        Ok(*self.parse_new(source)?.identities[usize::from(normalize)].insert(found))
    }

    fn stored_identity(&mut self, source: &Resolved, normalize: bool) -> Result<Option<Digest>, Error> {
        self.remaining_steps = self.remaining_steps.saturating_sub(1 + source.text_bytes() / HASHED_BYTES_PER_STEP);
        let identities = self.identities;
        self.spend(|budget| {
            let own = [if normalize { "normalized" } else { "" }, &source.schema.schema_type, &source.schema.text];
            let dependencies = source.dependencies.iter().flat_map(|(name, schema)| [name.as_str(), &schema.text]);
            let key = digest(own.into_iter().chain(dependencies));
            if let Some(known) = identities.entries().get(&key) {
                return Ok(*known);
            }
            let parsed = parse(source, &source.schema.text, budget);
            let found = match parsed.and_then(|parsed| identity(source, &parsed, normalize, budget)) {
                Err(error @ formats::Error::TooComplex) => return Err(error),
                found => found.ok(),
            };
            let mut entries = identities.entries();
            if entries.len() >= MAX_IDENTITIES {
                entries.clear();
            }
            entries.insert(key, found);
            Ok(found)
        })
    }
}

impl Formats for BoundedFormats<'_> {
    fn count_work(&mut self, bytes: usize) -> Result<(), Error> {
        self.remaining_steps = self.remaining_steps.saturating_sub(1 + bytes / VISITED_BYTES_PER_STEP);
        self.spend(|_| Ok(()))
    }

    fn canonical_text(&mut self, new: &Resolved, normalize: bool) -> Result<String, Error> {
        let parsed = Rc::clone(&self.parse_new(new)?.parsed);
        if normalize {
            self.spend(|budget| parsed.normalized_text(budget))
        } else {
            Ok(parsed.canonical_text().to_owned())
        }
    }

    fn validate(&mut self, new: &Resolved, validation: Validation) -> Result<(), Error> {
        let parsed = Rc::clone(&self.parse_new(new)?.parsed);
        self.spend(|budget| match validation {
            Validation::NewSchemas => parsed.validate_new(budget),
            Validation::Fields => parsed.validate_fields(budget),
        })
    }

    fn top_level_fields(&mut self, new: &Resolved) -> Result<BTreeSet<String>, Error> {
        let parsed = Rc::clone(&self.parse_new(new)?.parsed);
        self.spend(|budget| parsed.top_level_fields(budget))
    }

    fn tags(&mut self, stored: &Resolved) -> Result<Vec<Tags>, Error> {
        let found = self.spend(|budget| parse(stored, &stored.schema.text, budget)?.tags(budget))?;
        let convert =
            |EntityTags { entity, path, tags }| Tags { is_record: entity == Entity::Record, path, names: tags };
        Ok(found.into_iter().map(convert).collect())
    }

    fn tagged_text(&mut self, new: &Resolved, added: &[Tags], removed: &[Tags]) -> Result<String, Error> {
        let (added, removed) = (entity_tags(added), entity_tags(removed));
        self.spend(|budget| parse(new, &new.schema.text, budget)?.tagged_text(&added, &removed, budget))
    }

    fn is_same(&mut self, new: &Resolved, stored: &Resolved, normalize: bool) -> Result<bool, Error> {
        Ok(Some(self.new_identity(new, normalize)?) == self.stored_identity(stored, normalize)?)
    }

    fn incompatibilities(
        &mut self,
        new: &Resolved,
        stored: &Resolved,
        direction: Direction,
    ) -> Result<Vec<String>, Error> {
        let parsed = Rc::clone(&self.parse_new(new)?.parsed);
        let direction = match direction {
            Direction::Backward => formats::Direction::Backward,
            Direction::Forward => formats::Direction::Forward,
        };
        self.spend(|budget| match parse(stored, &stored.schema.text, budget) {
            // Another registry has accepted it.
            Err(formats::Error::Invalid(reason)) => Ok(vec![format!("The old schema is invalid: {reason}")]),
            old => parsed.compare(&old?, direction, budget),
        })
    }
}

fn entity_tags(all: &[Tags]) -> Vec<EntityTags> {
    let convert = |tags: &Tags| EntityTags {
        entity: if tags.is_record { Entity::Record } else { Entity::Field },
        path: tags.path.clone(),
        tags: tags.names.clone(),
    };
    all.iter().map(convert).collect()
}

/// Parses `text` with the format and the dependencies of `source`.
fn parse(source: &Resolved, text: &str, budget: &mut Budget) -> Result<Schema, formats::Error> {
    let name = &source.schema.schema_type;
    let format =
        Format::from_name(name).ok_or_else(|| formats::Error::Invalid(format!("unknown schema type {name:.50}")))?;
    let dependencies: Vec<_> =
        source.dependencies.iter().map(|(name, schema)| Dependency { name, text: &schema.text }).collect();
    Schema::parse(format, text, &dependencies, budget)
}

fn identity(
    source: &Resolved,
    parsed: &Schema,
    normalize: bool,
    budget: &mut Budget,
) -> Result<Digest, formats::Error> {
    let text = if normalize {
        parse(source, &parsed.normalized_text(budget)?, budget)?.identity(budget)?
    } else {
        parsed.identity(budget)?
    };
    Ok(digest([text.as_str()]))
}

fn digest<'a>(texts: impl IntoIterator<Item = &'a str>) -> Digest {
    let mut context = Context::new(&SHA256);
    for text in texts {
        context.update(&text.len().to_be_bytes());
        context.update(text.as_bytes());
    }
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}
