// SPDX-License-Identifier: Apache-2.0
//! Describes the requests that change something, for the audit log (docs/reference/audit-events.md).
//!
//! `api_table.rs` says which APIs these are, and the dispatcher then requires [`Changes`] of them. A description must never
//! contain a record, a password, a salt or the value of a sensitive setting.
mod access;
mod cluster;
mod groups;
mod settings;
mod topics;

use std::fmt::{Display, Write as _};

use odradek_audit::{MAX_TEXT_BYTES, escaped_len};
use odradek_metadata::Image;
use odradek_wire::{ErrorCode, Request, Text};

use crate::audit::{ChangeSet, Results};

/// A request that changes something.
pub(crate) trait Changes: Request {
    /// Adds one change for each resource, or nothing if the request only validates. ACLs have already removed the parts that
    /// the client may not use.
    fn describe(&self, image: &Image, changes: &mut ChangeSet);

    /// Reads the result of each change from the response.
    fn results(response: &Self::Response, results: &mut Results);

    /// The response if nothing of the request is executed.
    fn rejected(self, version: i16, rejection: &Rejection) -> Self::Response;
}

/// Why a request is not executed.
pub(crate) struct Rejection {
    code: i16,
    message: Text,
}

impl Rejection {
    pub(crate) fn new(code: ErrorCode, message: String) -> Self {
        Self { code: code.code(), message: message.into() }
    }

    /// The message for the item at this place. Only the first items get it, so that the response is not much larger than the
    /// request.
    fn message(&self, place: usize) -> Option<Text> {
        (place < 16).then(|| self.message.clone())
    }
}

/// The first items with commas between them: more than a field of a line can hold.
fn listed<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut text = String::new();
    for item in items {
        if text.len() > 512 {
            break;
        }
        _ = write!(text, "{}{item}", if text.is_empty() { "" } else { ", " });
    }
    text
}

/// Like [`listed`], but complete: each part is for a line of its own. Otherwise a client could hide an item behind many others. An
/// empty list has one empty part.
fn in_parts<T: Display>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    const SEPARATOR: &str = ", ";
    let (mut parts, mut last_bytes) = (vec![String::new()], 0);
    for item in items.into_iter().map(|item| item.to_string()) {
        let item_bytes = escaped_len(&item);
        let joined_bytes = last_bytes + SEPARATOR.len() + item_bytes;
        last_bytes = item_bytes;
        match parts.last_mut() {
            Some(last) if last.is_empty() => *last = item,
            Some(last) if joined_bytes <= MAX_TEXT_BYTES => {
                last.extend([SEPARATOR, &item]);
                last_bytes = joined_bytes;
            }
            _ => parts.push(item),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use odradek_audit::Fields;

    use super::*;

    #[test]
    fn no_part_is_cut_even_if_its_items_are_escaped() {
        for padding in ["", "x", "\"", "\n", "\u{2028}"] {
            let items: Vec<String> =
                (0..500).map(|number| format!("{number}{}", padding.repeat(number % 60))).collect();
            let parts = in_parts(&items);
            assert_eq!(parts.join(", "), items.join(", "));
            for part in parts {
                let fields = format!("{:?}", Fields::default().text("settings", &part));
                assert!(!fields.contains('…'), "{fields}");
            }
        }
    }
}
