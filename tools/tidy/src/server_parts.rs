// SPDX-License-Identifier: Apache-2.0
//! Keeps `broker/server` in parts. A task that receives the whole `Broker` can depend on anything, and then the easiest
//! place for new state is another field of `Broker`. Must not read the disk.

use crate::SourceFile;
use crate::rust_paths::paths;

const SOURCES: &str = "broker/server/src/";
const DEFINITION: &str = "broker/server/src/broker.rs";
/// The modules on the path of a request. All others, including new ones, receive only the state that they use.
const USERS_OF_BROKER: [&str; 6] = ["api", "authorization", "broker", "dispatch", "findings", "http"];
/// A reader can still keep this many in mind. New state belongs in the part that uses it.
const MAX_FIELDS: usize = 20;

/// Files of the server's parts that import the module `broker`, or the type `Broker` by any other path.
pub fn parts_that_use_the_broker(files: &[SourceFile]) -> Vec<String> {
    let is_part = |file: &&SourceFile| {
        let module = file.path.strip_prefix(SOURCES).and_then(|path| path.split(['/', '.']).next());
        file.is_product_code() && module.is_some_and(|module| !USERS_OF_BROKER.contains(&module))
    };
    let uses_broker = |file: &&SourceFile| {
        paths(file.code_without_tests()).iter().any(|path| {
            matches!(path.segments[..], ["crate" | "super", ..])
                && path.segments.iter().any(|name| matches!(*name, "broker" | "Broker"))
        })
    };
    let complaint = |file: &SourceFile| format!("{}: uses `Broker`; give the part only what it needs", file.path);
    files.iter().filter(is_part).filter(uses_broker).map(complaint).collect()
}

/// Complains if `Broker` has too many fields, or if its definition cannot be found.
pub fn too_many_broker_fields(files: &[SourceFile]) -> Vec<String> {
    let definition = files.iter().find(|file| file.path == DEFINITION);
    let Some((_, rest)) = definition.and_then(|file| file.text.split_once("\npub struct Broker {\n")) else {
        return vec![format!("{DEFINITION}: `pub struct Broker` is missing, so its fields were not counted")];
    };
    let lines = rest.lines().take_while(|line| *line != "}");
    let fields = lines.filter(|line| !line.trim_start().starts_with("//") && line.contains(": ")).count();
    if fields <= MAX_FIELDS {
        return Vec::new();
    }
    vec![format!("{DEFINITION}: `Broker` has {fields} fields, at most {MAX_FIELDS}; move state into a part")]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uses(path: &str, code: &str) -> usize {
        parts_that_use_the_broker(&[SourceFile::new(&format!("{SOURCES}{path}"), code)]).len()
    }

    #[test]
    fn only_the_path_of_a_request_may_use_the_broker() {
        for code in [
            "use crate::broker::Broker;",
            "use crate::{broker, metrics};",
            "use super::super::broker::*;",
            "fn run(all: &crate::Broker) {}",
        ] {
            assert_eq!((uses("queues/leader.rs", code), uses("new_part.rs", code)), (1, 1), "{code}");
            assert_eq!((uses("api/fetch.rs", code), uses("dispatch.rs", code)), (0, 0), "{code}");
        }
        for code in ["/// See [`crate::broker`].", "let leader = PartitionLeader::Broker(id);"] {
            assert_eq!(uses("queues.rs", code), 0, "{code}");
        }
    }

    #[test]
    fn the_fields_of_the_broker_are_counted() {
        let complaints = |fields: usize| {
            let fields = "    /// Unit: bytes.\n    pub size: u64,\n".repeat(fields);
            let text = format!("\npub struct Broker {{\n{fields}}}\n\nstruct Other {{\n    size: u64,\n}}\n");
            too_many_broker_fields(&[SourceFile::new(DEFINITION, &text)]).len()
        };
        assert_eq!([MAX_FIELDS, MAX_FIELDS + 1].map(complaints), [0, 1]);
        assert!(too_many_broker_fields(&[])[0].contains("is missing"));
    }
}
