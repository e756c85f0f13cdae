// SPDX-License-Identifier: Apache-2.0
//! The messages for incompatible changes, as clients get them from Confluent's registry, including the unbalanced quotes.

use crate::format::Direction;

/// The message for the difference with this name at a path such as `/properties/id`.
pub(super) fn describe(name: &str, path: &str, direction: Direction) -> String {
    let (reader, writer) = (direction.reader(), direction.writer());
    let at = format!("at path '#/{}'", path.strip_prefix('/').unwrap_or(path));
    let has = |part| name.contains(part);
    let sized = |amount| {
        format!("An array or combined type {at} has {amount} elements in the {reader} schema than the {writer} schema")
    };
    let moved =
        |amount| format!("The value {at} in the {reader} schema is {amount} than its value in the {writer} schema");
    let missing = format!("{at} which is missing in the {writer} schema");
    let uncovered = "and is not covered by its partially open content model";
    let description = match name {
        "SCHEMA_ADDED" => String::new(),
        "PATTERN_CHANGED" | "MULTIPLE_OF_CHANGED" | "DEPENDENCY_ARRAY_CHANGED" => {
            format!("The value {at} is different between the {reader} and {writer} schema")
        }
        _ if name == "TYPE_NARROWED" || has("CHANGED") => {
            format!("A type {at} is different between the {reader} schema and the {writer} schema")
        }
        _ if has("NARROWED") => sized("fewer"),
        _ if has("EXTENDED") => sized("more"),
        _ if has("INCREASED") || has("EXPANDED") => moved("more"),
        _ if has("DECREASED") => moved("less"),
        _ if has("TO_OPEN") => {
            format!("The {reader} schema has an open content model and has a property or item {missing}")
        }
        _ if has("TO_UNOPEN") => {
            format!("The {reader} schema has an unopen content model and has a required property {missing}")
        }
        _ if has("FROM_CLOSED") => format!(
            "The {reader} has a closed content model and is missing a property or item present {at} in the \
             {writer} schema"
        ),
        _ if has("REMOVED_NOT_COVERED") => format!(
            "A property or item is missing in the {reader} schema but present {at} in the {writer} schema {uncovered}"
        ),
        _ if has("ADDED_NOT_COVERED") => format!("The {reader} schema has a property or item {missing} {uncovered}"),
        _ => format!("The keyword {at} in the {reader} schema is not present in the {writer} schema"),
    };
    format!("{{errorType:\"{name}\", description:\"{description}'}}")
}

/// `MAX_LENGTH` for `maxLength`.
pub(super) fn name_of(keyword: &str) -> String {
    let words =
        keyword.chars().flat_map(|letter| letter.is_ascii_uppercase().then_some('_').into_iter().chain([letter]));
    words.map(|letter| letter.to_ascii_uppercase()).collect()
}
