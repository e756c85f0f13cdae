// SPDX-License-Identifier: Apache-2.0
//! The files that a schema may import without a reference.

use std::sync::LazyLock;

/// The path and the declarations of each file.
static FILES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    include_str!("well_known.txt").split("\n// file: ").skip(1).filter_map(|file| file.split_once('\n')).collect()
});

pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    FILES.iter().map(|(path, _)| *path)
}

/// The text of a well-known file. Its package is its folder.
pub(super) fn text(path: &str) -> Option<String> {
    let (_, body) = FILES.iter().find(|(known, _)| *known == path)?;
    let syntax = if path == "google/protobuf/descriptor.proto" { "proto2" } else { "proto3" };
    Some(format!("syntax = \"{syntax}\"; package {};\n{body}", path.rsplit_once('/')?.0.replace('/', ".")))
}
