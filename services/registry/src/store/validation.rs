// SPDX-License-Identifier: Apache-2.0
//! Applies the settings `validateNewSchemas` and `validateFields`. Stored and imported schemas are never validated, since
//! records that were written with them must stay readable.

use std::collections::BTreeSet;

use crate::config::Config;
use crate::error::Error;
use crate::formats::{Formats, Resolved, Validation};
use crate::schema::Schema;

/// The metadata property that lists the names that no field may have, separated by commas.
const RESERVED_PROPERTY: &str = "confluent:reserved";

/// The messages about reserved fields in one response: a screen.
const MAX_MESSAGES: usize = 50;

pub(super) fn validates_fields(config: &Config) -> bool {
    config.flag("validateFields").unwrap_or(false)
}

pub(super) fn check(new: &Resolved, config: &Config, formats: &mut dyn Formats) -> Result<(), Error> {
    if config.flag("validateNewSchemas").unwrap_or(true) {
        formats.validate(new, Validation::NewSchemas)?;
    }
    if validates_fields(config) {
        formats.validate(new, Validation::Fields)?;
    }
    Ok(())
}

/// Reports each of the `fields` that `new` reserves, and each reservation of `previous` that `new` drops.
pub(super) fn reservation_conflicts(new: &Schema, fields: &BTreeSet<String>, previous: Option<&Schema>) -> Vec<String> {
    let (reserved, earlier) = (reserved_names(new), previous.map_or_default(reserved_names));
    let dropped =
        earlier.difference(&reserved).map(|name| format!("The field '{name}' must stay in {RESERVED_PROPERTY}"));
    let used = fields
        .iter()
        .filter(|name| reserved.contains(name.as_str()))
        .map(|name| format!("The schema uses the reserved field '{name}'"));
    dropped.chain(used).take(MAX_MESSAGES).collect()
}

fn reserved_names(schema: &Schema) -> BTreeSet<&str> {
    let names = schema.property(RESERVED_PROPERTY).unwrap_or_default();
    names.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}
