// SPDX-License-Identifier: Apache-2.0
//! Chooses the names of new columns, so that every SQL engine can tell them apart.

use std::collections::BTreeSet;

/// The characters of a field's name that its column keeps. With a suffix, this stays below the 128 of Hive's metastore.
const MAX_NAME_CHARACTERS: usize = 100;

/// The names in one struct, in lower case, because most engines ignore the case.
pub(crate) struct Names {
    taken: BTreeSet<String>,
    /// The names of the record's fields. A changed name avoids them, so that those fields keep theirs.
    wanted: BTreeSet<String>,
}

impl Names {
    pub(crate) fn new<'a>(taken: impl Iterator<Item = &'a str>, wanted: impl Iterator<Item = &'a str>) -> Self {
        Self { taken: taken.map(str::to_lowercase).collect(), wanted: wanted.map(str::to_lowercase).collect() }
    }

    /// A free name for the column of a field: `price`, or else `price__2`, `price__3` and so on. If the field already
    /// has a column of another type, `new_type` gives `price__string`, or else `price__string_2`.
    ///
    /// Characters other than letters and digits become `_`. Iceberg would confuse `a.b` with the field `b` of `a`.
    pub(crate) fn choose(&mut self, field: &str, new_type: Option<&str>) -> String {
        let kept = field.chars().take(MAX_NAME_CHARACTERS);
        let mut base: String =
            kept.map(|character| if character.is_alphanumeric() { character } else { '_' }).collect();
        if base.is_empty() {
            base.push('_');
        }
        let mut name = base.clone();
        for attempt in 1.. {
            let lower_case = name.to_lowercase();
            if (name == field || !self.wanted.contains(&lower_case)) && self.taken.insert(lower_case) {
                break;
            }
            name = match new_type {
                Some(new_type) if attempt == 1 => format!("{base}__{new_type}"),
                Some(new_type) => format!("{base}__{new_type}_{attempt}"),
                None => format!("{base}__{}", attempt + 1),
            };
        }
        name
    }
}
