// SPDX-License-Identifier: Apache-2.0
//! Replays the inputs in `tests/fuzz/corpus`: some that reach much code, and those of earlier findings.

use std::panic::catch_unwind;
use std::path::Path;

/// One test for all targets, since `requests` counts the panics of all threads.
#[test]
fn no_input_of_the_corpus_has_a_finding() {
    let mut failed = Vec::new();
    for (name, target) in odradek_fuzz::TARGETS {
        let files = std::fs::read_dir(Path::new("corpus").join(name)).expect("each target has a corpus");
        let paths: Vec<_> = files.map(|file| file.expect("the folder is readable").path()).collect();
        assert!(!paths.is_empty(), "the corpus of {name} is empty");
        for path in paths {
            let input = std::fs::read(&path).expect("the file is readable");
            if catch_unwind(|| odradek_fuzz::run(target, &input)).is_err() {
                failed.push(path);
            }
        }
    }
    assert!(failed.is_empty(), "findings with {failed:#?}");
}
