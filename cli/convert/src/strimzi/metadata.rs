// SPDX-License-Identifier: Apache-2.0
//! Converts the metadata that all kinds share: name, labels and annotations.

use odradek_crds::Kind;
use serde_json::{Map, Value, json};

use super::context::Context;
use super::field::{Document, Field};
use crate::names;
use crate::resource::{self, compact};

/// Fields of `metadata` that identify the object, or that the API server and controllers write.
const OBJECT_FIELDS: &str =
    "name namespace uid resourceVersion generation creationTimestamp managedFields selfLink finalizers";

/// Labels and annotations by which deployment tools find their objects. A tool may delete a new resource that has them.
const OWNER_KEYS: [&str; 11] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "applyset.kubernetes.io/",
    "argocd.argoproj.io/instance",
    "argocd.argoproj.io/tracking-id",
    "helm.sh/chart",
    "helm.toolkit.fluxcd.io/",
    "kapp.k14s.io/",
    "kustomize.toolkit.fluxcd.io/name",
    "meta.helm.sh/",
    "objectset.rio.cattle.io/",
];

/// Annotations without meaning for the new resource. The first has a copy of the whole object.
const IGNORED_KEYS: [&str; 3] =
    ["kubectl.kubernetes.io/last-applied-configuration", "strimzi.io/kraft", "strimzi.io/node-pools"];

/// The new resource, with the labels and annotations of the document.
pub(super) fn resource(context: &Context<'_>, kind: Kind, name: &str, mut spec: Value) -> Value {
    let paused = annotation(context, "strimzi.io/pause-reconciliation");
    if paused.text().is_some_and(|paused| paused.eq_ignore_ascii_case("true")) {
        paused.note("written as spec.paused, so the operator creates nothing for it; remove that field to start");
        spec["paused"] = json!(true);
    }
    let mut resource = resource::new(kind, name, context.namespace, spec);
    for (name, map) in labels_and_annotations(context) {
        resource["metadata"][name] = map;
    }
    resource
}

/// An annotation of the document.
pub(super) fn annotation<'a>(context: &Context<'a>, key: &str) -> Field<'a> {
    context.document.root().at("metadata.annotations").get(key)
}

/// Uses all but `spec` of a document that becomes no resource of its own. `title` is its kind in the findings.
pub(super) fn discard(document: &Document, title: &str) {
    let metadata = accept_identity(document);
    for (key, field) in ["labels", "annotations"].into_iter().flat_map(|name| metadata.get(name).entries()) {
        if IGNORED_KEYS.contains(&key) {
            field.accept();
        } else if !field.unused().is_empty() {
            field.note(&format!("not copied, since {title} becomes no resource of its own"));
        }
    }
}

/// Uses the fields that are not the user's choice, and returns `metadata`.
fn accept_identity(document: &Document) -> Field<'_> {
    let root = document.root();
    for name in ["apiVersion", "kind", "status"] {
        root.get(name).accept();
    }
    let metadata = root.get("metadata");
    for name in OBJECT_FIELDS.split(' ') {
        metadata.get(name).accept();
    }
    metadata
        .get("ownerReferences")
        .lose("not copied; change the program that owns the old resource to write the new one");
    metadata.get("deletionTimestamp").note("the old resource is being deleted; check whether you need the new one");
    metadata.get("deletionGracePeriodSeconds").accept();
    metadata
}

/// Those of the two maps that are not empty.
fn labels_and_annotations(context: &Context<'_>) -> Map<String, Value> {
    let metadata = accept_identity(context.document);
    let map = |name: &str| {
        let entries = metadata.get(name).entries().into_iter().filter(|(_, field)| !field.unused().is_empty());
        let entries = entries.filter_map(|(key, field)| Some((key.to_owned(), json!(entry(name, key, &field)?))));
        (name.to_owned(), compact(Value::Object(entries.collect())))
    };
    ["labels", "annotations"].into_iter().map(map).filter(|(_, map)| !map.is_null()).collect()
}

/// The value of a label or an annotation, if the new resource gets it.
fn entry<'a>(map: &str, key: &str, field: &Field<'a>) -> Option<&'a str> {
    let value = field.text()?;
    if IGNORED_KEYS.contains(&key) {
        return None;
    }
    // A copy of the object may have passwords.
    if OWNER_KEYS.iter().any(|prefix| key.starts_with(prefix)) || value.contains("apiVersion") {
        field.note("not copied, since it belongs to the tool that deployed the old resource");
    } else if key.starts_with("strimzi.io/") || key.starts_with("odradek.dev/") {
        field.note("not copied, since it is meant for an operator");
    } else if !names::is_label_key(key) || map == "labels" && !names::is_label_value(value) {
        field.lose("not valid on Kubernetes; correct it");
    } else {
        return Some(value);
    }
    None
}
