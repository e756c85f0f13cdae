// SPDX-License-Identifier: Apache-2.0
//! The largest, deepest and oddest resources that a tenant can try to write. They are derived from the schemas, so a new field is
//! covered without a change here. The API server rejects many of them, which is a valid outcome.

use std::sync::LazyLock;

use anyhow::Result;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request};
use kube::Client;
use odradek_crds::Kind;
use odradek_model::{GROUP_SETTINGS, TopicSettings};
use serde_json::{Value, json};

use super::resources::{CLUSTER, CONNECT, HOSTILE, items, text};

/// Stand for values that are too expensive to keep as trees. [`send`] replaces them.
pub(super) const DEEP: &str = "@deep@";
pub(super) const LONG: &str = "@long@";
pub(super) const WIDE: &str = "@wide@";

/// Valid in Kubernetes, but beyond the range of the operator's library.
const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

/// A resource that is ordinary apart from one field.
pub(super) struct Extreme {
    pub(super) kind: Kind,
    /// A merge patch for the ordinary resource.
    pub(super) patch: Value,
}

/// The extremes of all kinds that tenants write.
pub(super) static ALL: LazyLock<Vec<Extreme>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for (kind, definition) in
        Kind::ALL.into_iter().zip(odradek_crds::definitions()).filter(|(kind, _)| *kind != Kind::Cluster)
    {
        let schema = &json!(definition)["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        for part in ["spec", "status"] {
            for (name, field) in schema[part]["properties"].as_object().unwrap() {
                all.extend(
                    values(field).into_iter().map(|value| Extreme { kind, patch: json!({part: {name: value}}) }),
                );
            }
        }
        all.extend(
            metadata("odradek.dev/v1alpha1").map(|metadata| Extreme { kind, patch: json!({"metadata": metadata}) }),
        );
    }
    all
});

/// The longest string in Kafka's protocol.
const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// Topics, Groups and Users with the longest value of one field each. Unlike those in [`ALL`], their names have a prefix that the
/// Cluster admits and their settings exist, so the operator has to encode them for the brokers.
pub(super) static LONGEST: LazyLock<Vec<Extreme>> = LazyLock::new(|| {
    let (kinds, mut all) = ([Kind::Topic, Kind::Group, Kind::User], Vec::new());
    for Extreme { kind, patch } in ALL.iter().filter(|of| kinds.contains(&of.kind) && of.patch["spec"].is_object()) {
        let admitted: Value = patch.to_string().replace("\"aaa", "\"e-a").parse().unwrap();
        all.extend((admitted != *patch).then_some(Extreme { kind: *kind, patch: admitted }));
    }
    all.extend(
        kinds.map(|kind| Extreme { kind, patch: json!({"metadata": {"name": format!("e-{}", "b".repeat(251))}}) }),
    );
    // A schema cannot bound a setting, so these are as long as the protocol allows, and a little longer.
    let lengths = [MAX_STRING_BYTES, MAX_STRING_BYTES + 4];
    let texts = lengths.map(|length| ["a".repeat(length), "0:0,".repeat(length / 4) + "0:0"]).concat();
    let of_topics = TopicSettings::descriptions().iter().map(|setting| (Kind::Topic, setting.name, setting.kind));
    let of_groups = GROUP_SETTINGS.iter().map(|setting| (Kind::Group, setting.name, setting.kind()));
    for (kind, name, type_) in of_topics.chain(of_groups) {
        let valid = texts.iter().filter(|text| type_.normalize(text).is_ok());
        all.extend(valid.map(|text| Extreme { kind, patch: json!({"spec": {"config": {name: text}}}) }));
    }
    all
});

/// Extreme metadata for an object of any kind.
pub(super) fn metadata(api_version: &str) -> [Value; 5] {
    let managed = |fields: Value, time: &str| {
        let entry = json!({
            "manager": "m", "operation": "Update", "apiVersion": api_version, "time": time, "fieldsType": "FieldsV1", "fieldsV1": fields,
        });
        json!({"managedFields": [entry]})
    };
    [
        managed(json!(DEEP), "2026-01-01T00:00:00Z"),
        managed(json!({"f:a": {}}), LAST_SECOND),
        json!({"annotations": {"odradek.dev/rotate": "a".repeat(250_000)}}),
        json!({"labels": (0..3000).map(|number| (format!("l{number}"), "")).collect::<Value>()}),
        json!({"finalizers": (0..3000).map(|number| format!("example.com/f{number}")).collect::<Value>()}),
    ]
}

fn bound(schema: &Value, keyword: &str) -> usize {
    schema[keyword].as_u64().unwrap_or_else(|| panic!("no {keyword} in {schema}")) as usize
}

/// Values that are extreme in one place each. Panics if a string, list or map has no bound.
fn values(schema: &Value) -> Vec<Value> {
    let with = |name: &str, value: Value| {
        let mut object = filled(schema, None);
        object[name] = value;
        object
    };
    let is_open = schema["x-kubernetes-preserve-unknown-fields"] == true;
    match text(&schema["type"]) {
        "object" if is_open => [DEEP, WIDE, LONG].map(|value| with("x", json!(value))).into(),
        _ if is_open => [DEEP, WIDE, LONG].map(Value::from).into(),
        "object" if schema["properties"].is_object() => {
            let fields = schema["properties"].as_object().unwrap().iter();
            fields.flat_map(|(name, field)| values(field).into_iter().map(|value| with(name, value))).collect()
        }
        "object" => {
            let entry = &schema["additionalProperties"];
            let full =
                (0..bound(schema, "maxProperties")).map(|at| (format!("k{at}"), filled(entry, Some(at)))).collect();
            values(entry).into_iter().map(|value| json!({"x": value})).chain([full]).collect()
        }
        "array" => {
            let full = (0..bound(schema, "maxItems")).map(|at| filled(&schema["items"], Some(at))).collect();
            values(&schema["items"]).into_iter().map(|value| json!([value])).chain([full]).collect()
        }
        "boolean" => Vec::new(),
        "integer" | "number" => [("minimum", i32::MIN), ("maximum", i32::MAX)]
            .map(|(end, any)| json!(schema[end].as_f64().map_or(any, |end| end as i32)))
            .into(),
        _ if schema["enum"].is_array() => Vec::new(),
        _ if schema["format"] == "date-time" => vec![json!(LAST_SECOND)],
        _ => vec![json!("a".repeat(bound(schema, "maxLength"))), json!("?watch=1"), json!("../\"\\\n\0é}")],
    }
}

/// A value with only the required fields. With a `position`, its strings are as long as possible, and unique.
fn filled(schema: &Value, position: Option<usize>) -> Value {
    match text(&schema["type"]) {
        "object" => items(&schema["required"])
            .map(text)
            .map(|name| (name, filled(&schema["properties"][name], position)))
            .collect(),
        "array" => json!([filled(&schema["items"], position)]),
        "boolean" => json!(false),
        "string" if schema["enum"].is_array() => schema["enum"][0].clone(),
        "string" if schema["format"] == "date-time" => json!("2026-01-01T00:00:00Z"),
        "string" => {
            let number = position.map_or_default(|at| at.to_string());
            json!("a".repeat(position.map_or(1, |_| bound(schema, "maxLength") - number.len())) + &number)
        }
        _ => json!(1),
    }
}

impl Extreme {
    /// Whether the value is one that no schema can bound.
    pub(super) fn is_unbounded(&self) -> bool {
        self.patch["metadata"].is_object() || self.patch.to_string().contains('@')
    }

    /// Whether one of its settings does not fit into Kafka's protocol, or into a tenant's share of the metadata.
    pub(super) fn has_oversized_setting(&self) -> bool {
        let mut settings = self.patch["spec"]["config"].as_object().into_iter().flatten();
        let max_bytes = if self.kind == Kind::Topic { 4096 } else { MAX_STRING_BYTES };
        settings.any(|(_, value)| text(value).len() > max_bytes)
    }

    /// Creates the resource for the Cluster in the namespace `home`; false if the API server rejects the extreme value.
    pub(super) async fn create(&self, client: &Client, namespace: &str, name: &str, home: &str) -> Result<bool> {
        let cluster = json!({"name": CLUSTER, "namespace": home});
        let spec = match self.kind {
            Kind::Topic => json!({"clusterRef": cluster, "partitions": 1}),
            Kind::User => json!({"clusterRef": cluster, "authentication": {"type": "scram-sha-512"}}),
            Kind::Team => json!({"clusterRef": cluster, "group": name, "authorization": {"type": "simple"}}),
            Kind::Connect => {
                let within_limits = json!({"offset.storage.partitions": 1, "status.storage.partitions": 1});
                json!({"clusterRef": cluster, "replicas": 0, "groupId": name, "config": within_limits})
            }
            Kind::Connector => json!({"connectRef": {"name": CONNECT}, "class": "Sink"}),
            Kind::Capture => {
                json!({"clusterRef": cluster, "topics": [{"name": name, "value": "Bytes"}], "storage": {"url": "s3://lake"}})
            }
            Kind::Mirror => {
                json!({"clusterRef": cluster, "source": {"bootstrapServers": "kafka:9092"}, "topics": {"include": ["*"]}})
            }
            Kind::Group | Kind::Cluster => json!({"clusterRef": cluster}),
        };
        let metadata = json!({"name": name, "labels": {HOSTILE: ""}});
        let mut object =
            json!({"apiVersion": "odradek.dev/v1alpha1", "kind": self.kind, "metadata": metadata, "spec": spec});
        let path = format!("/apis/odradek.dev/v1alpha1/namespaces/{namespace}/{}", self.kind.plural());
        if self.patch["status"].is_object() {
            send(client, Method::POST, &path, &object).await?;
            return send(client, Method::PATCH, &format!("{path}/{name}/status"), &self.patch).await;
        }
        k8s_openapi::DeepMerge::merge_from(&mut object, self.patch.clone());
        send(client, Method::POST, &path, &object).await
    }
}

/// Writes an object or a merge patch without parsing the response; false if the API server rejects it as invalid.
pub(super) async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Result<bool> {
    let mut body = body.to_string();
    for (name, value) in [
        (DEEP, r#"{"f:a":"#.repeat(130) + "{}" + &"}".repeat(130)),
        (WIDE, format!("[{}0]", r#"{"a":0},"#.repeat(40_000))),
        (LONG, format!("\"{}\"", "a".repeat(900_000))),
    ] {
        body = body.replace(&format!("\"{name}\""), &value);
    }
    let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request =
        Request::builder().method(method).uri(path).header(CONTENT_TYPE, content_type).body(body.into_bytes())?;
    match client.request_text(request).await {
        Err(kube::Error::Api(status)) if [413, 422].contains(&status.code) || status.message.contains("large") => {
            Ok(false)
        }
        result => Ok(result.map(|_| true)?),
    }
}

#[test]
fn every_string_list_and_map_of_the_schemas_is_bounded() {
    for definition in odradek_crds::definitions() {
        assert!(values(&json!(definition)["spec"]["versions"][0]["schema"]["openAPIV3Schema"]).len() > 10);
    }
}
