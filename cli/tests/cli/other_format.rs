// SPDX-License-Identifier: Apache-2.0
//! Data directories and buckets in another format are refused by each command that could use them, and stay unchanged.
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::assert_has;
use crate::process::{error_line, run};

/// The identity of a data directory in format 1.
const OLDER_IDENTITY: &str =
    r#"{"formatVersion":1,"clusterId":"old","brokerId":0,"directoryId":"AAAAAAAAAAAAAAAAAAAABw","complete":true}"#;
/// The beginning of a snapshot in format 2: the magic number, the checksum of the rest, and the format version.
const OLDER_SNAPSHOT: &[u8] = b"ODTS\xa9\x5c\x3b\x30\0\0\0\x02";

/// All files and directories below `path`, with the content of the files.
fn contents(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut all = BTreeMap::from([(path.to_owned(), fs::read(path).ok())]);
    for entry in fs::read_dir(path).into_iter().flatten() {
        all.extend(contents(&entry.unwrap().path()));
    }
    all
}

fn write(file: &Path, content: &[u8]) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, content).unwrap();
}

/// Expects that the command names `place` as the work of an earlier version, and changes nothing below `root`.
fn assert_refused(root: &Path, place: &Path, arguments: &[&str]) {
    let before = contents(root);
    let output = run(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
    let line = error_line(&output);
    assert_has(&line, place.to_str().unwrap());
    assert_has(&line, "an earlier version of Odradek wrote it in format");
    assert_eq!(contents(root), before, "{arguments:?}");
}

fn assert_dev_refuses(root: &Path, place: &Path, options: &[&str]) {
    assert_refused(root, place, &[&["dev", "--listen=127.0.0.1:0"], options, &["--exec", "--", "true"]].concat());
}

#[test]
fn an_older_data_directory_is_refused_and_not_changed() {
    for (brokers, directory) in [("--brokers=1", "data"), ("--brokers=3", "data/broker-2")] {
        for file in ["odradek-meta.json", "odradek-meta.copy.json"] {
            let root = tempfile::tempdir().unwrap();
            let (data, older) = (root.path().join("data"), root.path().join(directory));
            write(&older.join(file), OLDER_IDENTITY.as_bytes());
            write(&older.join("__metadata/promise"), b"older");
            let data = data.to_str().unwrap();
            assert_dev_refuses(root.path(), &older, &["--data-dir", data, brokers, "--security-protocol=SSL"]);
            assert_refused(root.path(), &older, &["volume", "check", data]);
        }
    }
}

#[test]
fn an_older_bucket_is_refused_and_not_changed() {
    let root = tempfile::tempdir().unwrap();
    let (data, bucket) = (root.path().join("data"), root.path().join("bucket"));
    write(&bucket.join("old/snapshots/00000000000000000001-0000000000000001"), OLDER_SNAPSHOT);
    let url = format!("file://{}", bucket.display());
    for option in ["--tiered-storage", "--restore-from"] {
        assert_dev_refuses(root.path(), &bucket, &["--data-dir", data.to_str().unwrap(), option, &url]);
    }
    for verb in ["describe", "verify"] {
        assert_refused(root.path(), &bucket, &["backup", verb, &url]);
    }
}
