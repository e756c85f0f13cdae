// SPDX-License-Identifier: Apache-2.0
//! Shows why a record matches a filter. It turns the fields that the filter names into columns, and lists the texts to
//! highlight.

use serde::Serialize;

use super::field::Field;
use super::json::{self, Found};
use super::mask::Masked;

/// More columns would leave no space for the value on a laptop.
const MAX_COLUMNS: usize = 4;
/// Bytes of a cell: more than a column shows.
const CELL_BYTES: usize = 64;

/// The members of JSON and the headers that a filter names, each once.
#[derive(Clone, Debug, Default)]
pub struct Columns {
    fields: Vec<Field>,
    marks: Vec<Mark>,
}

/// A text that matching records contain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mark {
    /// `key`, `value` or the name of a column; `None` for any part of the record.
    pub field: Option<String>,
    pub text: String,
}

impl Columns {
    pub(super) fn add_term(&mut self, field: Option<&Field>, text: Option<&[u8]>) {
        let is_whole = |field: &Field| matches!(field, Field::Key(path) | Field::Value(path) if path.is_empty());
        let is_new = |field: &&Field| !is_whole(field) && !self.fields.contains(field);
        if let Some(field) = field.filter(is_new).filter(|_| self.fields.len() < MAX_COLUMNS) {
            self.fields.push(field.clone());
        }
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            self.marks.push(Mark { field: field.map(name), text: String::from_utf8_lossy(text).into_owned() });
        }
    }

    /// Such as `value.total`.
    pub fn names(&self) -> Vec<String> {
        self.fields.iter().map(name).collect()
    }

    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    pub(super) fn cells(&self, record: &Masked<'_>) -> Vec<Option<String>> {
        self.fields.iter().map(|field| cell(field, record)).collect()
    }
}

fn name(field: &Field) -> String {
    match field {
        Field::Key(path) => path.iter().fold("key".to_owned(), |name, member| name + "." + member),
        Field::Value(path) => path.iter().fold("value".to_owned(), |name, member| name + "." + member),
        Field::Header(name) => format!("header.{name}"),
    }
}

/// The values of a field, separated by commas; `None` if the record has none.
fn cell(field: &Field, record: &Masked<'_>) -> Option<String> {
    let mut joined: Option<Vec<u8>> = None;
    let mut add = |value: &[u8]| {
        let separator = if joined.is_some() { ", " } else { "" };
        let joined = joined.get_or_insert_default();
        // One more byte tells that the cell is shortened.
        let space = CELL_BYTES + 1 - joined.len();
        joined.extend(separator.as_bytes().iter().chain(value).take(space));
    };
    match field {
        Field::Key(path) | Field::Value(path) => {
            let text = if matches!(field, Field::Key(_)) { &record.key } else { &record.value }.as_deref()?;
            let is_json = json::find(text, path, |role, place| {
                if role == Found::Value {
                    add(&json::unquote(&text[place]));
                }
            });
            is_json.then_some(())?;
        }
        Field::Header(name) => {
            for header in record.headers().filter(|header| header.key == name.as_bytes()) {
                add(header.value.unwrap_or(b"null"));
            }
        }
    }
    let joined = joined?;
    let text = String::from_utf8_lossy(&joined);
    let end = text.floor_char_boundary(CELL_BYTES);
    Some(format!("{}{}", &text[..end], if end < text.len() { "…" } else { "" }))
}
