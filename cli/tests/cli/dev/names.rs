// SPDX-License-Identifier: Apache-2.0
//! Topics, groups and users may have any name that Odradek itself uses for a file or a directory.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use odradek_harness::checkout;
use odradek_model::TopicName;

use crate::ONE_OFFSETS_PARTITION;
use crate::process::{Dev, run};

fn paths_below(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| paths_below(&path).into_iter().chain([path])).collect()
}

/// The texts of the constants in the code that writes files. They include names that appear only after a failure.
fn names_in_sources() -> Vec<String> {
    let crates = ["assembly", "disk", "log", "metadata", "quorum", "replication-tasks", "tiering"];
    let folders = crates
        .map(|name| format!("broker/{name}/src"))
        .into_iter()
        .chain(["cli/src/dev", "kafka/objects/src"].map(String::from));
    let mut names = Vec::new();
    for path in folders.flat_map(|folder| paths_below(&checkout().join(folder))) {
        let source = std::fs::read_to_string(path).unwrap_or_default();
        let texts = source.lines().filter_map(|line| line.split_once(": &str = \"")?.1.strip_suffix("\";"));
        names.extend(texts.map(|text| text.trim_matches('/').to_owned()));
    }
    names
}

#[test]
fn a_broker_restarts_with_topics_groups_and_users_that_are_named_like_its_files() {
    let root = tempfile::tempdir().unwrap();
    let [several, single] = ["several", "single"].map(|name| root.path().join(name).display().to_string());
    let start = |data: &str, brokers| Dev::start(&["--data-dir", data, brokers, "--all-topics", ONE_OFFSETS_PARTITION]);
    for (data, brokers) in [(&several, "--brokers=2"), (&single, "--brokers=1")] {
        assert_eq!(start(data, brokers).stop(), Some(0));
    }
    let files = paths_below(root.path()).into_iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned());
    let mut names = BTreeSet::new();
    for name in files.chain(names_in_sources()) {
        // The directory of a partition adds a number to the name of its topic.
        names.extend(name.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix('-').map(str::to_owned));
        names.insert(name);
    }
    let dev = start(&single, "--brokers=1");
    let own_topics = dev.json(&["topic", "list", "--internal"]);
    let is_taken = |name: &str| own_topics.as_array().unwrap().iter().any(|topic| topic["name"] == name);
    names.retain(|name| {
        TopicName::new(name).is_ok() && !is_taken(name) && !name.parse().is_ok_and(|number: u8| number > 0)
    });
    assert!(
        ["broker", "bucket", "__metadata", "-delete", ".lock"].iter().all(|name| names.contains(*name)),
        "{names:?}"
    );
    for name in &names {
        dev.ok_with(&["produce", "--create", "--", name], name.as_bytes());
        dev.ok(&["group", "reset", &format!("--offsets={name}-0=0"), "--yes", "--", name]);
        dev.ok_with(&["user", "create", "--", name], b"password");
    }
    assert_eq!(dev.stop(), Some(0));
    assert!(run(&["volume", "check", &single]).status.success());

    let dev = start(&single, "--brokers=1");
    for name in &names {
        assert_eq!(dev.ok(&["consume", "-e", "--raw", "--", name]), format!("{name}\n"));
    }
    for kind in ["group", "user"] {
        let listed = dev.json(&[kind, "list"]);
        assert!(
            names.iter().all(|name| listed.as_array().unwrap().iter().any(|one| one["name"] == **name)),
            "{listed}"
        );
    }
}
