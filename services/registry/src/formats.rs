// SPDX-License-Identifier: Apache-2.0
//! The interface through which the registry calls the schema parsers. The caller owns the parsers' threads, cache and
//! budget.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::edits::Tags;
use crate::error::{Error, ErrorCode};
use crate::schema::Schema;

/// A schema with all that is needed to parse it. Equal values parse equally, so this can be the key of a cache.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Resolved {
    /// The schema itself.
    pub schema: Arc<Schema>,
    /// The direct and indirect references by their names, each after those that it uses.
    pub dependencies: Vec<(String, Arc<Schema>)>,
}

impl Resolved {
    /// The memory that was visited to find the dependencies.
    pub(crate) fn reference_bytes(&self) -> usize {
        self.schema.reference_bytes()
            + self.dependencies.iter().map(|(_, schema)| schema.reference_bytes()).sum::<usize>()
    }

    /// The length of all texts.
    pub fn text_bytes(&self) -> usize {
        self.schema.text.len() + self.dependencies.iter().map(|(_, schema)| schema.text.len()).sum::<usize>()
    }
}

/// Which of two schemas reads the data of the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// The new schema reads.
    Backward,
    /// The stored schema reads.
    Forward,
}

/// A set of rules that only new schemas have to follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validation {
    /// The setting `validateNewSchemas`, which covers Avro's defaults and names.
    NewSchemas,
    /// The setting `validateFields`, which covers Protobuf's imports and reserved fields, for example.
    Fields,
}

/// Parses and compares for one request. There may be calls for each version of a subject, so they have to share a budget.
/// The two schemas of a call have the same type.
pub trait Formats {
    /// Counts the store's own work on this many bytes of memory in the budget, if there is one.
    ///
    /// # Errors
    /// Fails if the work exceeds the remaining budget, or if an earlier call has exceeded it.
    fn count_work(&mut self, _bytes: usize) -> Result<(), Error> {
        Ok(())
    }

    /// The text to store.
    ///
    /// # Errors
    /// Fails if the schema is invalid, its type is unknown, or the budget runs out.
    fn canonical_text(&mut self, new: &Resolved, normalize: bool) -> Result<String, Error>;

    /// Checks the rules of this validation, if the format has any.
    ///
    /// # Errors
    /// Fails if the schema breaks one of the rules, or if the budget runs out.
    fn validate(&mut self, _new: &Resolved, _validation: Validation) -> Result<(), Error> {
        Ok(())
    }

    /// The names of the outermost fields, if the format has fields.
    ///
    /// # Errors
    /// Fails if the schema is invalid, or if the budget runs out.
    fn top_level_fields(&mut self, _new: &Resolved) -> Result<BTreeSet<String>, Error> {
        Ok(BTreeSet::new())
    }

    /// The tagged records and fields in the schema's own text, if the format has tags.
    ///
    /// # Errors
    /// Fails if the schema is invalid, or if the budget runs out.
    fn tags(&mut self, _stored: &Resolved) -> Result<Vec<Tags>, Error> {
        Ok(Vec::new())
    }

    /// The text after first adding and then removing tags.
    ///
    /// # Errors
    /// Fails if the schema is invalid, a path names no record or field, or the budget runs out.
    fn tagged_text(&mut self, _new: &Resolved, _added: &[Tags], _removed: &[Tags]) -> Result<String, Error> {
        Err(Error::new(ErrorCode::InvalidSchema, "The format has no tags"))
    }

    /// Whether both are spellings of one schema. False if `stored` cannot be parsed.
    ///
    /// # Errors
    /// Fails if `new` is invalid, or if the budget runs out.
    fn is_same(&mut self, new: &Resolved, stored: &Resolved, normalize: bool) -> Result<bool, Error>;

    /// The messages for the client; none if the schemas are compatible.
    ///
    /// # Errors
    /// Fails if the schemas cannot be compared, for example because `new` is invalid or the budget runs out.
    fn incompatibilities(
        &mut self,
        new: &Resolved,
        stored: &Resolved,
        direction: Direction,
    ) -> Result<Vec<String>, Error>;
}
