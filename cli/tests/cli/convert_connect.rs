// SPDX-License-Identifier: Apache-2.0
//! `odradek convert` with changes of the sample for Kafka Connect. `dev/convert.rs` compares the result for the sample itself.
use odradek_convert::resource::Target;
use odradek_convert::strimzi::{self, File, Options};
use odradek_convert::{Conversion, Severity};
use serde_json::{Value, json};

fn sample() -> Vec<Value> {
    serde_yaml::from_multiple(include_str!("../../convert/samples/connect.input.yaml")).unwrap()
}

fn convert(documents: &[Value], cluster: Option<&str>) -> Conversion {
    let file = File { name: "input".to_owned(), text: json!({"kind": "List", "items": documents}).to_string() };
    let target = Target { namespace: None, cluster: cluster.map(str::to_owned) };
    strimzi::convert(&[file], &Options { target, has_new_credentials: true }).unwrap()
}

fn spec<'a>(conversion: &'a Conversion, name: &str) -> &'a Value {
    conversion.resources().iter().find(|one| one["metadata"]["name"] == name).map_or(&Value::Null, |one| &one["spec"])
}

fn pointers(value: &Value, pointer: &str) -> Vec<String> {
    let fields = value.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), value));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(index, value)| (index.to_string(), value));
    let within = fields.chain(items).flat_map(|(step, value)| pointers(value, &format!("{pointer}/{step}")));
    within.chain([pointer.to_owned()]).collect()
}

#[test]
fn a_value_of_another_type_is_never_lost_silently_or_printed() {
    let documents = &sample()[2..];
    let (before, mut changes) = (convert(documents, None), 0);
    for (index, document) in documents.iter().enumerate() {
        for pointer in pointers(&document["spec"], "/spec") {
            let mut changed = documents.to_vec();
            *changed[index].pointer_mut(&pointer).unwrap() = json!([["hunter2"]]);
            let after = convert(&changed, None);
            let is_same = after.resources() == before.resources();
            assert!(is_same || after.findings != before.findings, "{index}{pointer}");
            // The operator's refusal of a security context quotes the value.
            let may_quote = pointer.contains("securityContext");
            assert!(may_quote || !json!(after).to_string().contains("hunter2"), "{index}{pointer}");
            changes += usize::from(!is_same);
        }
    }
    assert!(changes > 80, "{changes}");
}

#[test]
fn only_the_workers_of_the_converted_cluster_move_to_it() {
    let all = convert(&sample(), Some("new"));
    assert_eq!((&spec(&all, "inbound")["clusterRef"], spec(&all, "backup")), (&json!({"name": "new"}), &Value::Null));
    let alone = convert(&sample()[6..], Some("west"));
    assert_eq!(spec(&alone, "backup")["clusterRef"]["name"], "west");
    assert_eq!(spec(&alone, "backup-main-records")["connectorName"], "main->west.MirrorSourceConnector");
}

#[test]
fn workers_stay_beside_their_secrets() {
    let mut documents = sample();
    documents[5]["metadata"]["namespace"] = json!("team");
    let conversion = convert(&documents, None);
    assert_eq!(spec(&conversion, "inbound")["clusterRef"], json!({"name": "main", "namespace": "kafka"}));
    assert_eq!(spec(&conversion, "inbound")["secrets"], json!(["east", "east-ca"]));
    assert!(conversion.commands.is_empty());
}

#[test]
fn a_login_that_is_not_converted_keeps_its_protocol() {
    let mut mirror = sample().remove(5);
    mirror["spec"]["clusters"][1]["authentication"] = json!({"type": "oauth"});
    let conversion = convert(&[mirror], None);
    assert_eq!(spec(&conversion, "inbound-east-records")["config"]["source.cluster.security.protocol"], "SASL_SSL");
    assert_eq!(conversion.count(Severity::Security), 1);
}

/// Adds a setting to the sample, and converts it for a new namespace. Returns the new settings of the resource with this
/// name, and the messages about the added setting.
fn with_setting((pointer, name): (&str, &str), key: &str, value: &str) -> (Value, String) {
    let mut items = json!(sample());
    // Connect ignores spaces around the name of a class.
    items[3]["spec"]["config"]["transforms.drop.type"] =
        json!(" org.apache.kafka.connect.transforms.ReplaceField$Value");
    items.pointer_mut(pointer).unwrap()["config"][key] = json!(value);
    let file = File { name: "input".to_owned(), text: json!({"kind": "List", "items": items}).to_string() };
    let target = Target { namespace: Some("new".to_owned()), cluster: None };
    let conversion = strimzi::convert(&[file], &Options { target, has_new_credentials: true }).unwrap();
    let findings = conversion.findings.iter().filter(|finding| finding.path.contains(key));
    (spec(&conversion, name)["config"].clone(), findings.map(|finding| finding.message.as_str()).collect())
}

const WORKERS: (&str, &str) = ("/2/spec", "etl-workers");
const CONNECTOR: (&str, &str) = ("/3/spec", "shop");
const MIRROR: (&str, &str) = ("/5/spec/mirrors/0/sourceConnector", "inbound-east-records");

#[test]
fn a_setting_is_rewritten_to_keep_its_meaning() {
    let [old, new] =
        ["io.strimzi", "org.apache"].map(|vendor| format!("{vendor}.kafka.connect.mirror.IdentityReplicationPolicy"));
    for (place, key, value, new_key, expected) in [
        (MIRROR, "replication.policy.class", old.as_str(), "replication.policy.class", json!(new)),
        (MIRROR, "topics.blacklist", "salaries", "topics.exclude", json!("salaries")),
        (CONNECTOR, "transforms.drop.whitelist", "id", "transforms.drop.include", json!("id")),
        (CONNECTOR, "producer.override.retries", "0", "producer.override.enable.idempotence", json!(false)),
        (WORKERS, "producer.acks", "1", "producer.enable.idempotence", json!(false)),
        (WORKERS, "consumer.interceptor.classes", "example.Audit", "consumer.interceptor.classes", Value::Null),
    ] {
        let (config, messages) = with_setting(place, key, value);
        assert!(config[new_key] == expected && !messages.is_empty(), "{key}: {config}");
    }
}

#[test]
fn a_setting_is_reported_only_if_its_meaning_changes() {
    for (place, key, value, expected) in [
        (WORKERS, "metric.reporters", "a.B, io.strimzi.kafka.metrics.Reporter", "Strimzi's image"),
        (
            WORKERS,
            "producer.partitioner.class",
            "org.apache.kafka.clients.producer.UniformStickyPartitioner",
            "Kafka 4",
        ),
        (WORKERS, "consumer.heartbeat.interval.ms", "10000", "shorter sessions"),
        (WORKERS, "value.converter.schema.registry.url", "http://registry:8081", "old namespace"),
        (CONNECTOR, "database.hostname", "mysql", "old namespace"),
        (CONNECTOR, "camel.brokers", "main-kafka-bootstrap.kafka.svc:9092", "brokers of Strimzi"),
        (CONNECTOR, "history.ssl.truststore.location", "/tmp/kafka/cluster.truststore.p12", "Strimzi's pods"),
        (MIRROR, "source.cluster.security.protocol", "SSL", "replaced"),
        (CONNECTOR, "connection.url", "jdbc:mysql://mysql.shop.svc:3306/shop?ca=/mnt/stores/ca.crt", ""),
        (CONNECTOR, "store.url", "s3://archive", ""),
        (CONNECTOR, "table.whitelist", "orders", ""),
        (WORKERS, "producer.acks", "-1", ""),
    ] {
        let (_, messages) = with_setting(place, key, value);
        assert!(messages.contains(expected) && messages.is_empty() == expected.is_empty(), "{key}: {messages}");
    }
}

/// The sample, after its MirrorMaker has been told not to rename topics, and has got this further setting.
fn without_renaming(setting: &str, value: &str) -> Conversion {
    let mut documents = sample();
    let config = &mut documents[5]["spec"]["mirrors"][0]["sourceConnector"]["config"];
    config["replication.policy.class"] = json!("io.strimzi.kafka.connect.mirror.IdentityReplicationPolicy");
    config[setting] = json!(value);
    convert(&documents, None)
}

#[test]
fn a_mirror_is_proposed_beside_the_stopped_connectors_of_a_mirror_maker_that_does_not_rename() {
    assert!(convert(&sample(), None).mirrors().is_empty());
    let conversion = without_renaming("topics.blacklist", r"shop\.tmp.*");
    let [mirror] = conversion.mirrors() else { panic!("{:#?}", conversion.findings) };
    assert_eq!(mirror["metadata"], json!({"name": "inbound-east", "namespace": "kafka"}));
    let expected = json!({
        "clusterRef": {"name": "main"},
        "source": {
            "bootstrapServers": "east-kafka-bootstrap:9093",
            "tls": true,
            "authentication": {"type": "scram-sha-512"},
            "secretName": "inbound-east-source",
        },
        "topics": {"include": ["shop*"], "exclude": ["shop.tmp*", "mm2*.internal", "*.checkpoints.internal"]},
        "groups": {"include": ["*"], "exclude": ["console-consumer-*", "connect-*", "__*"]},
    });
    assert_eq!(mirror["spec"], expected);
    assert!(!conversion.yaml().contains("kind: Mirror"));
    assert_eq!(spec(&conversion, "inbound-east-records")["state"], "Stopped");
}

#[test]
fn no_mirror_is_proposed_if_it_would_copy_other_topics_or_records() {
    for (setting, value, reason) in [
        ("topics.exclude", "shop-[0-9]+", "the regular expression in topics.exclude has no exact equivalent"),
        ("transforms", "mask", "nothing like the setting transforms"),
    ] {
        let conversion = without_renaming(setting, value);
        assert!(conversion.mirrors().is_empty());
        assert!(conversion.findings.iter().any(|one| one.message.contains(reason)), "{:#?}", conversion.findings);
    }
}
