// SPDX-License-Identifier: Apache-2.0
//! Tests of `odradek convert --from-bootstrap` with `odradek dev` as the running cluster. `make check-migration` has
//! Apache Kafka.
use std::path::Path;
use std::process::{Command, Output};

use crate::process::{BINARY, Dev, error_line, run};

/// Clients of the first listener are super users.
const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: kafka}
spec:
  version: 0.1.0
  replicas: 1
  listeners:
  - {name: plain, port: 9092, type: internal}
  - {name: scram, port: 9093, type: internal, authentication: {type: scram-sha-512}}
  authorization: {type: simple, superUsers: [ANONYMOUS]}
  storage: {type: ephemeral}
";

const USER: &str = "---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: shop}
spec:
  clusterRef: {name: kafka}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: ord, patternType: prefix}, operations: [Read, Write]}
    - {type: deny, resource: {type: topic, name: orders}, operations: [Write], host: 10.0.0.7}
  quotas: {producerByteRate: 1048576}
";

fn start(folder: &Path, name: &str, resources: &str) -> Dev {
    let file = folder.join(name);
    std::fs::write(&file, format!("{CLUSTER}{resources}")).unwrap();
    Dev::start(&["--file", file.to_str().unwrap(), "--no-console"])
}

/// Runs a script whose commands use the cluster.
fn bash(dev: &Dev, script: &str) {
    let path = format!("{}:{}", Path::new(BINARY).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("bash");
    command.args(["-e", "-c", script]).env("PATH", path).env("ODRADEK_BOOTSTRAP_SERVER", dev.bootstrap());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

/// The exit code, the standard output and the standard error.
fn convert(address: &str, options: &[&str]) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = run(&[&["convert", "--from-bootstrap", address], options].concat());
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

#[test]
fn a_cluster_made_of_the_output_converts_to_the_same_output() {
    let folder = tempfile::tempdir().unwrap();
    let old = start(folder.path(), "old.yaml", USER);
    bash(&old, "odradek topic create orders --partitions 3 --set retention.ms=-1; odradek topic create Audit_Log");
    let (code, resources, findings) = convert(old.bootstrap(), &[]);
    assert_eq!(code, Some(0), "{findings}");
    assert!(findings.contains("user shop: needs a new password"), "{findings}");
    for expected in ["topicName: Audit_Log", "partitions: 3", "retention.ms", "type: deny", "Rate: 1048576"] {
        assert!(resources.contains(expected), "no {expected:?} in {resources}");
    }
    assert!(!resources.contains("segment.bytes"), "a default is written: {resources}");

    assert!(!resources.contains("kind: Mirror") && findings.contains("--output mirrors prints a Mirror"), "{findings}");
    let mirror: serde_json::Value =
        serde_yaml::from_str(&convert(old.bootstrap(), &["--output", "mirrors"]).1).unwrap();
    assert_eq!(mirror["spec"]["source"], serde_json::json!({"bootstrapServers": old.bootstrap()}));

    bash(&old, "odradek acl create --principal 'User:*' --operation delete --topic orders --deny");
    let (code, script, findings) = convert(old.bootstrap(), &["--output", "access"]);
    assert!(code == Some(1) && findings.contains("SECURITY: ACL of User:*: Deny Delete on Topic orders"), "{findings}");

    let new = start(folder.path(), "new.yaml", &resources);
    bash(&new, &script);
    assert_eq!(convert(new.bootstrap(), &[]).1, resources);
    assert_eq!(convert(new.bootstrap(), &["--output", "access"]).1, script);

    // This account sees the topic orders, but neither its settings nor ACLs.
    let settings = format!("{}/client.properties", old.ready["users"]["shop"].as_str().unwrap());
    let address = old.ready["listeners"]["scram"].as_str().unwrap();
    let (code, resources, findings) = convert(address, &["--command-config", &settings]);
    assert_eq!((code, resources.as_str()), (Some(1), ""), "{findings}");
    assert!(findings.contains("topic orders: no Topic is written") && findings.contains("no User is"), "{findings}");
}

#[test]
fn options_for_the_other_source_are_refused() {
    for arguments in [
        &["--from-bootstrap", "127.0.0.1:1", "strimzi.yaml"][..],
        &["--from-bootstrap", "127.0.0.1:1", "--new-credentials"],
        &["--passwords", "folder"],
        &["--output", "access"],
    ] {
        assert_eq!(run(&[&["convert"], arguments].concat()).status.code(), Some(2), "{arguments:?}");
    }
    let missing = run(&["convert", "--from-bootstrap", "127.0.0.1:1", "--passwords", "/no/such/folder"]);
    assert!(error_line(&missing).contains("--passwords: cannot read the folder /no/such/folder"));
}
