// SPDX-License-Identifier: Apache-2.0
//! Finds the cluster that an input document belongs to, and determines the name and namespace to use after the
//! conversion.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::Value;

use super::field::{Document, Field};
use super::namespaces;
use super::secrets::{Part, SecretCopy, SecretEntry, SecretSource};
use crate::resource::Target;
use crate::{Severity, names};

/// Label with the name of the `Kafka` or `KafkaConnect` to which a resource belongs.
pub(super) const CLUSTER_LABEL: &str = "strimzi.io/cluster";

/// What the user has chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Where the resources go.
    pub target: Target,
    /// Whether the operator creates new CAs and passwords in place of those that Strimzi has generated.
    pub has_new_credentials: bool,
}

/// A document with its cluster.
pub(super) struct Context<'a> {
    pub(super) document: &'a Document,
    pub(super) options: &'a Options,
    /// Its `Kafka`, if the input has that.
    pub(super) kafka: Option<&'a Document>,
    /// Name of the `Kafka`.
    pub(super) old_cluster: &'a str,
    /// Name of the `Cluster`.
    pub(super) cluster: String,
    /// Namespace of the new resource.
    pub(super) namespace: Option<&'a str>,
    /// The entries of Secrets that the new resource needs.
    pub(super) copies: RefCell<Vec<SecretCopy>>,
    /// Names of all users, which their Secrets have too.
    user_names: &'a BTreeSet<&'a str>,
}

impl<'a> Context<'a> {
    /// `None` after a finding if the document names no cluster.
    pub(super) fn new(
        document: &'a Document,
        kafkas: &[&'a Document],
        user_names: &'a BTreeSet<&'a str>,
        options: &'a Options,
    ) -> Option<Self> {
        let label = document.root().at("metadata.labels").get(CLUSTER_LABEL);
        let old_cluster = if document.kind == "Kafka" { Some(document.name.as_str()) } else { label.text() };
        let Some(old_cluster) = old_cluster.filter(|name| names::is_name(name)) else {
            let severity = if document.kind == "KafkaUser" { Severity::Security } else { Severity::Lost };
            let message =
                format!("not converted, since no label {CLUSTER_LABEL} names its Kafka resource; add the label");
            document.root().report(severity, &message);
            return None;
        };
        let named = || kafkas.iter().copied().filter(|kafka| kafka.name == old_cluster);
        let kafka = named().find(|kafka| kafka.namespace == document.namespace);
        let kafka = kafka.or_else(|| named().find(|kafka| may_manage(kafka, document)));
        let namespace = options.target.namespace.as_deref().or_else(|| kafka?.namespace.as_deref());
        let is_watched = kafka.and_then(|kafka| namespaces::watched(kafka, document)) == document.namespace.as_deref();
        let namespace = namespace.or(document.namespace.as_deref().filter(|_| !is_watched));
        if options.target.namespace.is_none() && document.namespace.as_deref().is_some_and(|own| Some(own) != namespace)
        {
            document.root().at("metadata.namespace").lose(
                "written into the namespace of the Cluster; to keep it apart, set clusterRef.namespace, and spec.access of \
                 the Cluster",
            );
        }
        Some(Self { namespace, ..Self::of_client(document, kafka, old_cluster, user_names, options) })
    }

    /// For a resource that stays beside its Secrets, also if its cluster is in another namespace.
    pub(super) fn of_client(
        document: &'a Document,
        kafka: Option<&'a Document>,
        old_cluster: &'a str,
        user_names: &'a BTreeSet<&'a str>,
        options: &'a Options,
    ) -> Self {
        let namespace = options.target.namespace.as_deref().or(document.namespace.as_deref());
        let cluster = options.target.cluster.clone().unwrap_or_else(|| names::cluster_name(old_cluster));
        Self { document, options, kafka, old_cluster, cluster, namespace, copies: RefCell::default(), user_names }
    }

    pub(super) fn spec(&self) -> Field<'a> {
        self.document.root().get("spec")
    }

    /// `spec` of the `Kafka`, without using it; null if the input lacks it.
    pub(super) fn kafka_spec(&self) -> &'a Value {
        self.kafka.map_or(&Value::Null, |kafka| &kafka.root().peek()["spec"])
    }

    pub(super) fn has_kafka_of(&self, other: &Self) -> bool {
        self.kafka.zip(other.kafka).is_some_and(|(one, other)| std::ptr::eq(one, other))
    }

    pub(super) fn old_cluster_namespace(&self) -> Option<&'a str> {
        self.kafka.unwrap_or(self.document).namespace.as_deref()
    }

    /// Identifies the `Kafka`, whichever namespace this document names.
    pub(super) fn kafka_key(&self) -> Option<String> {
        self.kafka.map(Document::object)
    }

    /// Namespace and name of the `Cluster`.
    pub(super) fn cluster_key(&self) -> (Option<&'a str>, String) {
        (self.namespace, self.cluster.clone())
    }

    /// Whether the new resource is in another namespace than the document.
    pub(super) fn changes_namespace(&self) -> bool {
        let old = self.document.namespace.as_deref();
        if old.is_some() { old != self.namespace } else { self.options.target.namespace.is_some() }
    }

    /// A name for a new Secret that no User's Secret has.
    pub(super) fn secret_name(&self, wanted: &str) -> String {
        let mut name = names::resource_name(wanted);
        while self.user_names.contains(name.as_str()) {
            name = names::resource_name(&format!("{name}-copy"));
        }
        name
    }

    /// Requests a copy of an entry of a Secret beside the document to one beside the new resource. Each is a pair of name
    /// and key, which the caller has checked.
    pub(super) fn copy_secret(&self, from: (&str, &str), to: (&str, &str)) {
        self.copy_part(from, to, Part::All);
    }

    /// As [`Self::copy_secret`], for a part of the value.
    pub(super) fn copy_part(&self, from: (&str, &str), to: (&str, &str), part: Part) {
        let entry = |namespace: Option<&str>, (name, key): (&str, &str)| {
            assert!(names::is_name(name) && names::is_secret_key(key), "a shell would interpret {name} or {key}");
            SecretEntry { namespace: namespace.map(str::to_owned), name: name.to_owned(), key: key.to_owned() }
        };
        let from = SecretSource { entry: entry(self.document.namespace.as_deref(), from), part };
        self.copies.borrow_mut().push(SecretCopy { from, to: entry(self.namespace, to) });
    }
}

/// Whether a `Kafka` with the right name may manage a document that does not have the same namespace.
fn may_manage(kafka: &Document, document: &Document) -> bool {
    let watched = namespaces::watched(kafka, document);
    kafka.namespace.is_none() || document.namespace.is_none() || watched == document.namespace.as_deref()
}
