// SPDX-License-Identifier: Apache-2.0
//! Lists a data directory without knowing which files a broker writes, so that the sweep also covers future files.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The name of the data directory itself among the targets.
pub(super) const WHOLE_DIRECTORY: &str = "./";
/// The directory of the object store, which is beside the data directories.
pub(super) const BUCKET: &str = "bucket";

/// The relative paths of all files and directories below `root`, in order. A directory precedes its content.
pub(super) fn list_tree(root: &Path) -> Result<Vec<PathBuf>> {
    let (mut found, mut unread) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = unread.pop() {
        for entry in std::fs::read_dir(root.join(&directory)).with_context(|| root.display().to_string())? {
            let entry = entry?;
            found.push(directory.join(entry.file_name()));
            if entry.file_type()?.is_dir() {
                unread.push(directory.join(entry.file_name()));
            }
        }
    }
    found.sort();
    Ok(found)
}

pub(super) fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for path in list_tree(from)? {
        let (source, copy) = (from.join(&path), to.join(&path));
        let copied = if source.is_dir() { std::fs::create_dir(copy) } else { std::fs::copy(&source, copy).map(drop) };
        copied.with_context(|| format!("copying {}", source.display()))?;
    }
    Ok(())
}

/// Everything in a data directory that can be damaged, with the relative paths that each name stands for.
///
/// The name of a directory ends with a slash. A number at the start of a file name is replaced by the position of the
/// file among those with the same extension: `plain.isr1-0/middle.log` stands for all segments of that partition but
/// the first and the last.
pub(super) fn targets(data: &Path) -> Result<BTreeMap<String, Vec<PathBuf>>> {
    let mut targets = BTreeMap::from([(WHOLE_DIRECTORY.to_owned(), vec![PathBuf::new()])]);
    let mut series: BTreeMap<(PathBuf, String), Vec<PathBuf>> = BTreeMap::new();
    for path in list_tree(data)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let rest = name.trim_start_matches(|character: char| character.is_ascii_digit());
        if data.join(&path).is_dir() {
            targets.insert(format!("{}/", path.display()), vec![path]);
        } else if rest.len() < name.len() {
            series.entry((path.with_file_name(""), rest.to_owned())).or_default().push(path);
        } else {
            targets.insert(path.display().to_string(), vec![path]);
        }
    }
    for ((directory, extension), paths) in series {
        for (index, path) in paths.iter().enumerate() {
            let position = position_name(index, paths.len());
            let name = directory.join(format!("{position}{extension}"));
            targets.entry(name.display().to_string()).or_default().push(path.clone());
        }
    }
    Ok(targets)
}

/// How a target names the position of a file in a series of `count` files.
pub(super) fn position_name(index: usize, count: usize) -> &'static str {
    match index {
        _ if index + 1 == count => "last",
        0 => "first",
        _ => "middle",
    }
}

/// Whether a target, such as `plain.isr1-0/first.object`, or its kind stands for objects in the bucket.
pub(super) fn is_object(target: &str) -> bool {
    Path::new(target).extension() == Some("object".as_ref())
}

/// The topic whose partition a target or a relative path belongs to.
pub(super) fn topic_of(target: &str) -> Option<&str> {
    target.split_once('/')?.0.strip_suffix("-0")
}

/// The kind of a target. It is the same for the topics that differ only in `min.insync.replicas`.
pub(super) fn kind_of(target: &str) -> String {
    match topic_of(target).zip(target.split_once('/')) {
        Some((topic, (_, file))) => format!("{}/{file}", topic.split('.').next().unwrap_or(topic)),
        None => target.to_owned(),
    }
}
