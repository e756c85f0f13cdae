// SPDX-License-Identifier: Apache-2.0
//! Tests of `odradek dev --file`: a cluster on this machine from the files for Kubernetes.
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use odradek_harness::tools::{CONSOLE_CONSUMER, CONSOLE_PRODUCER, GET_OFFSETS};
use odradek_harness::{JavaTools, ToolRun, checkout};

use crate::process::{BINARY, Dev, error_line, run};

const TOPIC: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {name: orders}
spec: {clusterRef: {name: demo}, partitions: 3, replicas: 3, deletionPolicy: Delete}
";

/// Kafka's tools as the user whose files are in this folder.
struct Client<'a> {
    tools: &'a mut JavaTools,
    folder: String,
}

impl<'a> Client<'a> {
    fn new(tools: &'a mut JavaTools, dev: &Dev) -> Self {
        let folder = dev.ready["users"]["orders-app"].as_str().unwrap_or_else(|| panic!("{}", dev.ready)).to_owned();
        Self { tools, folder }
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(Path::new(&self.folder).join(name)).unwrap()
    }

    fn run(&mut self, class: &str, arguments: &[&str]) -> ToolRun {
        let (bootstrap, settings) = (self.file("bootstrap-servers"), format!("{}/client.properties", self.folder));
        let common = ["--bootstrap-server", &bootstrap, "--command-config", &settings];
        self.tools.run(class, &[&common, arguments].concat(), "from java\n").unwrap()
    }

    fn read(&mut self) -> String {
        let arguments = ["--topic", "orders", "--group", "orders-app", "--from-beginning", "--max-messages", "1"];
        let run = self.run(CONSOLE_CONSUMER, &[&arguments[..], &["--timeout-ms", "30000"]].concat());
        run.succeeded("reading from orders").unwrap().stdout
    }
}

#[test]
#[ignore = "needs Java: make test-all"]
fn the_samples_for_kubernetes_work_here_with_their_security() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let samples = checkout().join("manifests/samples");
    let arguments = ["--file", samples.to_str().unwrap(), "--data-dir", &data];
    let dev = Dev::start(&arguments);
    assert_eq!(dev.ready["brokers"].as_array().unwrap().len(), 3, "{}", dev.ready);
    let mut tools = JavaTools::start().unwrap();
    let mut client = Client::new(&mut tools, &dev);
    client.run(CONSOLE_PRODUCER, &["--topic", "orders"]).succeeded("writing to orders").unwrap();
    assert_eq!(client.read(), "from java\n");
    let refused = client.run(CONSOLE_PRODUCER, &["--topic", "secrets"]);
    assert!(refused.stderr.contains("Not authorized to access topics: [secrets]"), "{refused:?}");
    let offsets = client.run(GET_OFFSETS, &["--topic", "orders"]).succeeded("listing offsets").unwrap();
    assert_eq!(offsets.stdout.lines().count(), 3, "one line for each partition: {offsets:?}");

    let mode = |path: &str| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&client.folder), mode(&format!("{}/client.properties", client.folder))), (0o700, 0o600));
    let ca = format!("ssl.ca.location={}/ca.crt\n", client.folder);
    assert!(client.file("librdkafka.conf").contains(&ca), "{}", client.file("librdkafka.conf"));
    let (password, trusted) = (client.file("password"), client.file("ca.crt"));
    assert_eq!(dev.stop(), Some(0));

    // Password and CA are kept, so applications with these files go on.
    let dev = Dev::start(&[&arguments[..], &["--set", "group.initial.rebalance.delay.ms=0"]].concat());
    let mut client = Client::new(&mut tools, &dev);
    assert_eq!((client.file("password"), client.file("ca.crt")), (password, trusted));
    client.run(CONSOLE_PRODUCER, &["--topic", "orders"]).succeeded("writing after a restart").unwrap();
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn changes_of_the_files_are_applied_and_invalid_ones_change_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("orders.yaml");
    let (path, data) = (file.display().to_string(), folder.path().join("data").display().to_string());
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    write(TOPIC);
    let arguments = ["--file", &path, "--data-dir", &data];
    let (dev, messages) = Dev::start_with_messages(&arguments);
    // Without a Cluster in the files there is one broker, so the topic has one replica.
    messages.expect("created topic orders with 3 partitions and 1 replicas");
    write(&TOPIC.replace("partitions: 3", "partitions: 4, config: {retention.ms: 60000}"));
    messages.expect("changed settings of topic orders: retention.ms=60000");
    messages.expect("added partitions to topic orders: 4 instead of 3");
    write(&TOPIC.replace("partitions: 3", "partitions: 3, config: {retention.ms: 60000}"));
    messages.expect("document 1, Topic orders: spec.partitions: the topic has 4, not 3, and keeps them");
    write(&TOPIC.replace("partitions: 3", "partition: 5"));
    messages.expect("orders.yaml, document 1, Topic orders: spec.partition: unknown field; nothing was changed");
    write(&TOPIC.replace("partitions: 3", "partitions: 4"));
    messages.expect("changed settings of topic orders: retention.ms removed");
    // Other names of the resources do not delete the topics.
    let renamed = TOPIC.replace("{name: orders}", "{name: other}").replace("spec: {", "spec: {topicName: orders, ");
    write(&renamed.replace("partitions: 3", "partitions: 5"));
    messages.expect("added partitions to topic orders: 5 instead of 4");
    assert_eq!(dev.stop(), Some(0));

    // What was removed from the files meanwhile is removed now.
    write(&TOPIC.replace("name: orders", "name: payments"));
    let (dev, messages) = Dev::start_with_messages(&arguments);
    messages.expect("deleted topic orders");
    messages.expect("created topic payments");
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn topics_that_get_the_names_of_each_other_stay() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("topics.yaml");
    let (path, data) = (file.display().to_string(), folder.path().join("data").display().to_string());
    let topic = |name: &str, topic: &str, partitions: u32| {
        let named = TOPIC.replace("{name: orders}", &format!("{{name: {name}}}"));
        named.replace("partitions: 3", &format!("topicName: {topic}, partitions: {partitions}"))
    };
    std::fs::write(&file, format!("{}---{}", topic("a", "orders", 1), topic("b", "payments", 1))).unwrap();
    let (dev, messages) = Dev::start_with_messages(&["--file", &path, "--data-dir", &data]);
    messages.expect("created topic orders");
    messages.expect("created topic payments");
    std::fs::write(&file, format!("{}---{}", topic("b", "orders", 2), topic("c", "payments", 2))).unwrap();
    messages.expect("added partitions to topic orders: 2 instead of 1");
    messages.expect("added partitions to topic payments: 2 instead of 1");
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn a_command_of_exec_finds_everything_applied() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("orders.yaml");
    let path = file.display().to_string();
    let exec = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let arguments = ["dev", "--listen", "127.0.0.1:0", "-f", &path, "--output", "json", "--exec", "--"];
        run(&[&arguments[..], &[BINARY, "topic", "list"]].concat())
    };
    let capture = std::fs::read_to_string(checkout().join("manifests/capture.yaml")).unwrap();
    let output = exec(&format!("{TOPIC}---\n{capture}"));
    crate::assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "for tables in a local directory, pass --capture orders",
    );
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.lines().last().unwrap().starts_with("orders "), "{text}");

    for (text, expected) in [
        (TOPIC.replace("partitions: 3", "partitions: none"), "document 1, Topic orders: spec.partitions: expected"),
        (TOPIC.replace("spec:", "spec: ["), "orders.yaml: not valid YAML"),
        (TOPIC.replace("partitions: 3", "config: {retention: 1}"), "spec.config[\"retention\"]"),
    ] {
        let output = exec(&text);
        assert_eq!(output.status.code(), Some(1));
        assert!(error_line(&output).contains(expected), "{}", error_line(&output));
    }
}
