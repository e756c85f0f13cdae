// SPDX-License-Identifier: Apache-2.0
//! Tests of `Group` resources in `odradek dev --file`, and so of the operator's requests to real brokers.
use std::path::Path;

use odradek_harness::{checkout, wait_until};

use crate::ONE_OFFSETS_PARTITION;
use crate::process::Dev;
use crate::security::succeed;

const ONE_STATE_PARTITION: &str = "--set=share.coordinator.state.topic.num.partitions=1";

#[test]
fn a_worker_of_the_sample_gets_earlier_jobs_and_leaves_dead_letters() {
    let file = |name: &str| format!("--file={}/manifests/{name}.yaml", checkout().display());
    let dev = Dev::start(&[&file("samples/cluster"), &file("queue"), ONE_OFFSETS_PARTITION, ONE_STATE_PARTITION]);
    let config = Path::new(dev.ready["users"]["mailer"].as_str().unwrap()).join("client.properties");
    succeed(&config, &["produce", "emails", "-p0"], "a\nb\nc\n");
    crate::assert_has(&succeed(&config, &["group", "describe", "mailers"], ""), "jobs: 3 waiting");
    assert_eq!(succeed(&config, &["consume", "emails", "--queue=mailers", "-n2"], ""), "a\nb\n");
    succeed(&config, &["consume", "emails", "--queue=mailers", "-n1", "--acknowledge=reject"], "");
    let letters = || succeed(&config, &["consume", "dlq.emails", "--exit-at-end"], "");
    wait_until("the rejected job is a dead letter", || letters() == "c\n");
}

#[test]
fn a_group_follows_its_file_and_is_deleted_with_its_state() {
    let resource = |kind: &str, name: &str, spec: &str| {
        format!(
            "---\napiVersion: odradek.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{clusterRef: {{name: c}}, {spec}}}\n"
        )
    };
    let config = "config: {share.auto.offset.reset: earliest, errors.deadletterqueue.topic.name: dlq.t}";
    let group = |name| resource("Group", name, &format!("groupName: q, deletionPolicy: Delete, {config}"));
    let letters =
        |is_on: bool| resource("Topic", "dlq.t", &format!("config: {{errors.deadletterqueue.group.enable: {is_on}}}"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("queue.yaml");
    let write = |parts: &[String]| std::fs::write(&file, parts.concat()).unwrap();
    write(&[group("q")]);
    let (dev, messages) =
        Dev::start_with_messages(&["-f", file.to_str().unwrap(), ONE_OFFSETS_PARTITION, ONE_STATE_PARTITION]);
    messages.expect("changed settings of group q: share.auto.offset.reset=earliest");
    messages.expect("dead letter topic dlq.t does not exist");
    dev.ok(&["topic", "create", "t"]);
    dev.ok_with(&["produce", "t"], b"a\n");
    assert_eq!(dev.records("t", &["--queue=q", "-n1"]).len(), 1);

    // Another name of the resource does not delete the group.
    write(&[group("renamed"), letters(false)]);
    messages.expect("created topic dlq.t");
    messages.expect("needs the setting errors.deadletterqueue.group.enable=true");
    write(&[group("renamed"), letters(true)]);
    messages.expect("changed settings of topic dlq.t");
    messages.expect("changed settings of group q: errors.deadletterqueue.topic.name=dlq.t");

    write(&[letters(true)]);
    messages.expect("deleted group q");
    // Both the settings and the acknowledgement are gone.
    write(&[group("q"), letters(true)]);
    messages.expect("changed settings of group q: share.auto.offset.reset=earliest");
    assert_eq!(dev.records("t", &["--queue=q", "-n1"]).len(), 1);
}
