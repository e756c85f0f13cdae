// SPDX-License-Identifier: Apache-2.0
//! `odradek volume check` on the directory of `odradek dev`.
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use odradek_harness::documented::help_examples;
use serde_json::Value;

use crate::process::{BINARY, Dev, error_line, run};

/// The content of all files below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.is_file() {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

/// The entries of `damage`. Asserts that the check changes nothing, and that its exit code matches.
fn check(dir: &Path) -> Vec<Value> {
    let before = files(dir);
    let output = run(&["volume", "check", dir.to_str().unwrap(), "--output", "json"]);
    assert!(files(dir) == before, "the check has changed a file");
    let damage = serde_json::from_slice::<Value>(&output.stdout).unwrap()["damage"].as_array().unwrap().clone();
    assert_eq!(output.status.code(), Some(i32::from(!damage.is_empty())), "{output:?}");
    damage
}

#[test]
fn the_check_names_each_damaged_file_and_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let (dir, dir_text) = (data.path(), data.path().to_str().unwrap());
    assert!(error_line(&run(&["volume", "check", dir_text])).contains("is not the data directory of a broker"));
    let broker = dir.join("broker-0");
    let mut dev = Dev::start(&["--data-dir", broker.to_str().unwrap(), "--no-registry", "--no-rest-proxy"]);
    dev.ok(&["topic", "create", "orders", "--partitions", "1", "--set", "segment.bytes=1048576"]);
    for _ in 0..10 {
        dev.ok_with(&["produce", "orders", "--compression", "none"], &vec![b'x'; 300_000]);
    }
    assert_eq!(dev.terminate(), Some(0));
    for example in help_examples(BINARY.as_ref(), &["volume", "check"]).unwrap() {
        let example = example.replace("/mnt/snapshot", dir_text);
        assert!(run(&example.split(' ').skip(1).collect::<Vec<_>>()).status.success(), "{example}");
    }

    let segment_file = |base: i64, kind: &str| broker.join(format!("orders-0/{base:020}.{kind}"));
    for (path, offsets, needs_copy) in [
        (segment_file(3, "log"), Some(4), true),
        (segment_file(9, "log"), Some(9), true),
        (segment_file(3, "index"), None, false),
        (broker.join("log-start-offset-checkpoint"), None, false),
    ] {
        let intact = fs::read(&path).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / if offsets.is_some() { 2 } else { 4 }] ^= 1;
        fs::write(&path, flipped).unwrap();
        let damage = check(&broker);
        let found = damage.iter().find(|damage| damage["path"] == path.to_str().unwrap());
        let found = found.map(|found| (found["firstOffset"].as_i64(), found["needsCopy"] == true));
        assert_eq!(found, Some((offsets, needs_copy)), "{}: {damage:?}", path.display());
        fs::write(&path, intact).unwrap();
    }

    // A kill leaves no marker of a clean shutdown, and may tear the last batch.
    fs::remove_file(broker.join(".kafka_cleanshutdown")).unwrap();
    let last = fs::read(segment_file(9, "log")).unwrap();
    fs::write(segment_file(9, "log"), [&last[..], &last[..1000]].concat()).unwrap();
    assert_eq!(check(dir), Vec::<Value>::new());
    fs::remove_file(segment_file(0, "log")).unwrap();
    let damage = check(dir);
    assert_eq!(
        (damage.len(), &damage[0]["firstOffset"], &damage[0]["lastOffset"]),
        (1, &0.into(), &2.into()),
        "{damage:?}"
    );
}
