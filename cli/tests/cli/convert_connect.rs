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
