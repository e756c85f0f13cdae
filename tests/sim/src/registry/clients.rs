// SPDX-License-Identifier: Apache-2.0
//! The requests of clients, in a format whose schemas are numbers.

use odradek_registry::{
    Command, Deleted, Direction, Error, Formats, Mode, Prepared, Resolved, SchemaRequest, Store, Subject,
    VersionSelector,
};
use serde_json::json;

use crate::Random;

/// The subject in the mode IMPORT.
pub(super) const IMPORTED: &str = "imported";
const SUBJECTS: [&str; 5] = ["a", "b", "c", ":.other:a", IMPORTED];

/// A schema may not follow one with the same last digit.
pub(super) fn is_compatible(new: &str, old: &str) -> bool {
    new.chars().last() != old.chars().last()
}

struct Numbers;

impl Formats for Numbers {
    fn canonical_text(&mut self, new: &Resolved, _: bool) -> Result<String, Error> {
        Ok(new.schema.text.to_string())
    }

    fn is_same(&mut self, _: &Resolved, _: &Resolved, _: bool) -> Result<bool, Error> {
        Ok(false)
    }

    fn incompatibilities(&mut self, new: &Resolved, old: &Resolved, _: Direction) -> Result<Vec<String>, Error> {
        Ok(if is_compatible(&new.schema.text, &old.schema.text) { Vec::new() } else { vec!["same digit".to_owned()] })
    }
}

/// The command for a random request, unless the instance answers from its store.
pub(super) fn random_command(store: &Store, random: &mut Random) -> Option<Command> {
    let name = random.pick(&SUBJECTS);
    let subject = Subject::parse(name).expect("a valid name");
    let latest = store.version(&subject, VersionSelector::Latest, Deleted::Include);
    let permanent = latest.is_ok_and(|latest| latest.deleted);
    match random.between(0, 9) {
        0..=2 => return Some(Command::DeleteVersion { subject, version: VersionSelector::Latest, permanent }),
        3 | 4 => return Some(Command::DeleteSubject { subject, permanent }),
        _ => {}
    }
    let mut body = json!({"schema": random.between(0, 40).to_string()});
    if name == IMPORTED {
        if store.mode(&subject, true) != Ok(Mode::Import) {
            return Some(Command::SetMode { subject, mode: Mode::Import, force: false });
        }
        body["id"] = (store.max_id(&subject) + random.between(0, 3) as i32).into();
    } else if name == "b" && random.per_mille(300) {
        body["references"] = json!([{"name": "a", "subject": "a", "version": -1}]);
    }
    let request = SchemaRequest::parse(body.to_string().as_bytes(), false).expect("a valid request");
    match store.prepare(&subject, &request, &mut Numbers) {
        Ok(Prepared::Write(command)) => Some(command),
        Ok(Prepared::Existing(_)) | Err(_) => None,
    }
}
