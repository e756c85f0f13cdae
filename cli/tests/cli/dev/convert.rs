// SPDX-License-Identifier: Apache-2.0
//! Tests of `odradek convert` with the samples in cli/convert/samples, whose results `odradek dev --file` has to accept.
//!
//! With `UPDATE_EXPECTED=1` the expected results are written. `ODRADEK_CONVERT_INPUT` names a further folder with
//! Strimzi's resources, each file of which is converted alone.
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use odradek_harness::checkout;
use serde_json::Value;

use crate::process::{BINARY, Dev, error_line, run};

const SAMPLES: &str = "cli/convert/samples";

const TOPIC: &str = r#"{"apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaTopic",
    "metadata": {"name": "a", "labels": {"strimzi.io/cluster": "c"}}, "spec": {"colour": "red"}}"#;

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths: Vec<PathBuf> = paths.filter(|path| path.to_str().unwrap().ends_with(ending)).collect();
    assert!(!paths.is_empty(), "{} has no *{ending}", folder.display());
    paths
}

fn convert(arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(BINARY);
    command.arg("convert").args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // The command reads all before it writes, or ends early.
    child.stdin.take().unwrap().write_all(input).ok();
    child.wait_with_output().unwrap()
}

#[test]
fn the_samples_have_the_expected_resources_findings_and_commands() {
    for path in files(&checkout().join(SAMPLES), ".input.yaml") {
        let (input, path) = (std::fs::read_to_string(&path).unwrap(), path.to_str().unwrap());
        let options = input.lines().next().unwrap().strip_prefix("# odradek ").unwrap();
        let arguments: Vec<&str> = options.split(' ').chain([path]).collect();
        let (output, script) = (run(&arguments), run(&[&arguments[..], &["--output", "commands"]].concat()));
        let report = format!("{}{}\n\n{}", text(&output.stderr), output.status, text(&script.stdout));
        for (ending, actual) in [(".output.yaml", text(&output.stdout)), (".report.txt", &report)] {
            let expected = path.replace(".input.yaml", ending);
            if std::env::var_os("UPDATE_EXPECTED").is_some() {
                std::fs::write(&expected, actual).unwrap();
            }
            assert_eq!(actual, std::fs::read_to_string(&expected).unwrap(), "{expected}");
            assert!(input.contains("hunter2") && !actual.contains("hunter2"), "{expected} has a password");
        }
    }
}

/// Starts a cluster from the file, which has to apply all Topics and Users.
fn assert_applied(path: &Path) {
    let output = run(&["dev", "--listen", "localhost:0", "--file", path.to_str().unwrap(), "--exec", "--", "true"]);
    assert!(output.status.success(), "{}: {}", path.display(), text(&output.stderr));
}

#[test]
fn the_results_run_on_this_machine() {
    for path in files(&checkout().join(SAMPLES), ".output.yaml") {
        assert_applied(&path);
    }
    let Some(further) = std::env::var_os("ODRADEK_CONVERT_INPUT") else { return };
    let folder = tempfile::tempdir().unwrap();
    for path in files(Path::new(&further), ".yaml") {
        let output = run(&["convert", path.to_str().unwrap()]);
        // `odradek dev` runs one Cluster.
        let mut clusters: BTreeMap<String, String> = BTreeMap::new();
        for document in text(&output.stdout).split("---\n").skip(1) {
            let resource: Value = serde_yaml::from_str(document).unwrap();
            let name = resource["spec"]["clusterRef"].get("name").unwrap_or(&resource["metadata"]["name"]);
            clusters.entry(name.to_string()).or_default().extend(["---\n", document]);
        }
        assert!(!clusters.is_empty(), "{}: {}", path.display(), text(&output.stderr));
        for yaml in clusters.values() {
            let file = folder.path().join(path.file_name().unwrap());
            std::fs::write(&file, yaml).unwrap();
            if yaml.contains("\nkind: Cluster\n") {
                assert_applied(&file);
            } else {
                // The default Cluster has no listener for a User.
                assert_eq!(Dev::start(&["--file", file.to_str().unwrap()]).stop(), Some(0), "{}", path.display());
            }
        }
    }
}

#[test]
fn json_is_read_from_the_standard_input_and_written() {
    let output = convert(&["--output", "json"], TOPIC.as_bytes());
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), ""));
    assert_eq!(result["resources"][0]["spec"]["clusterRef"]["name"], "c");
    let finding = ["severity", "object", "path"].map(|name| &result["findings"][0][name]);
    assert_eq!(finding, ["lost", "KafkaTopic a", "spec.colour"]);
}

#[test]
fn bad_input_has_the_exit_code_2_and_no_output() {
    let too_large = vec![b' '; (64 << 20) + 1];
    for (arguments, input, expected) in [
        (&[][..], &b"password: hunter2: ["[..], "standard input, line 1"),
        (&["-"], b"\xff", "standard input is not UTF-8"),
        (&[], &too_large, "exceeds 64 MiB"),
        (&["/no/such/file"], b"", "cannot read /no/such/file"),
        (&[], b"", "the input has none of Kafka,"),
    ] {
        let output = convert(arguments, input);
        let error = error_line(&output);
        assert_eq!((output.status.code(), text(&output.stdout)), (Some(2), ""), "{error}");
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
