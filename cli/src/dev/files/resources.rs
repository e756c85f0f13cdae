// SPDX-License-Identifier: Apache-2.0
//! Reads resources from YAML files. Each file may contain several documents. Must not depend on running brokers.
use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use odradek_convert::schema;
use odradek_crds::capture::ValueFormat;
use odradek_crds::{Capture, Cluster, GROUP, Group, Kind, Mirror, Topic, User, VERSION};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::manifest_files;

/// Namespace of resources without one, if the files do not determine that of the Cluster.
const DEFAULT_NAMESPACE: &str = "default";
/// Maximum length of a resource's name.
const MAX_NAME_LENGTH: usize = 253;

/// A resource, and where it was found: file, document, kind and name.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::dev) struct Found<T> {
    pub(in crate::dev) source: String,
    pub(in crate::dev) resource: T,
}

/// All resources that `odradek dev` uses.
#[derive(Clone, Debug, Default)]
pub(in crate::dev) struct Resources {
    pub(in crate::dev) cluster: Option<Found<Cluster>>,
    pub(in crate::dev) topics: Vec<Found<Topic>>,
    pub(in crate::dev) groups: Vec<Found<Group>>,
    pub(in crate::dev) users: Vec<Found<User>>,
    pub(in crate::dev) mirrors: Vec<Found<Mirror>>,
    pub(in crate::dev) secrets: Vec<Found<Secret>>,
    /// Kinds of the other documents.
    skipped: BTreeSet<String>,
    /// Kinds and names of the Connects and Connectors, which do not run here.
    of_connect: Vec<String>,
    /// The Captures, whose buckets are out of reach here.
    captures: Vec<Capture>,
    /// Names of the Users whose Secret with the password is not in the files.
    without_secret: Vec<String>,
    /// Names of the Mirrors whose Secret is not in the files. They are skipped.
    mirrors_without_secret: Vec<String>,
}

/// The YAML files with their text. Those of a folder are in its subfolders too.
pub(in crate::dev) fn read_files(paths: &[PathBuf]) -> Result<Vec<(PathBuf, String)>> {
    let mut files = Vec::new();
    for path in paths {
        for path in manifest_files::find(path, &["yaml", "yml"])? {
            let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
            files.push((path, text));
        }
    }
    ensure!(!files.is_empty(), "--file {}: the folder has no YAML file", paths[0].display());
    Ok(files)
}

impl Resources {
    /// Parses the files. The first error has the file, the document and the field.
    pub(in crate::dev) fn parse(files: &[(PathBuf, String)]) -> Result<Self> {
        let mut documents = Vec::new();
        for (path, text) in files {
            let parsed: Vec<Value> = serde_yaml::from_multiple(text).map_err(|error| {
                let text = error.to_string();
                anyhow!("{}: not valid YAML: {}", path.display(), text.lines().next().unwrap_or_default())
            })?;
            for (number, document) in (1..).zip(parsed) {
                add_document(format!("{}, document {number}", path.display()), document, &mut documents);
            }
        }
        let of_cluster = documents.iter().find(|(_, document)| schema::kind_of(document) == Some(Kind::Cluster));
        let namespace = of_cluster.and_then(|(_, document)| document["metadata"]["namespace"].as_str());
        let namespace = namespace.or_else(|| implied_namespace(&documents)).unwrap_or(DEFAULT_NAMESPACE).to_owned();
        let mut resources = Self::default();
        let mut known = BTreeSet::new();
        for (source, mut document) in documents {
            let Some(kind) = kind(&document) else {
                check_other(&document).with_context(|| source.clone())?;
                resources.skipped.insert(document["kind"].as_str().unwrap_or("no kind").to_owned());
                continue;
            };
            let id = identify(&mut document, kind, &namespace).with_context(|| source.clone())?;
            ensure!(known.insert(id.clone()), "{source}: another document has {id} too; remove one of them");
            let source = format!("{source}, {kind} {}", document["metadata"]["name"].as_str().unwrap_or_default());
            match schema::kind_of(&document) {
                Some(Kind::Cluster) => {
                    if let Some(first) = &resources.cluster {
                        bail!("{source}: only one Cluster can run, and {} is another one; remove one", first.source);
                    }
                    resources.cluster = Some(typed(source, document)?);
                }
                Some(Kind::Topic) => resources.topics.push(typed(source, document)?),
                Some(Kind::Group) => resources.groups.push(typed(source, document)?),
                Some(Kind::User) => resources.users.push(typed(source, document)?),
                Some(Kind::Mirror) => resources.mirrors.push(typed(source, document)?),
                Some(Kind::Team) => drop(resources.skipped.insert(kind.to_string())),
                Some(Kind::Connect | Kind::Connector) => {
                    resources
                        .of_connect
                        .push(format!("{kind} {}", document["metadata"]["name"].as_str().unwrap_or_default()));
                }
                Some(Kind::Capture) => resources.captures.push(typed(source, document)?.resource),
                None => resources.secrets.push(secret(typed(source, document)?)),
            }
        }
        resources.generate_missing_passwords();
        resources.skip_mirrors_without_secret();
        Ok(resources)
    }

    /// Files in Git rarely have the Secret of a Mirror either, and the other resources are of use without it.
    fn skip_mirrors_without_secret(&mut self) {
        for found in std::mem::take(&mut self.mirrors) {
            if found.resource.spec.source.secret_name.is_some() && self.secret_of(&found.resource).is_none() {
                self.mirrors_without_secret.extend(found.resource.metadata.name);
            } else {
                self.mirrors.push(found);
            }
        }
    }

    /// The Secret with the credentials for a Mirror's source.
    pub(in crate::dev) fn secret_of(&self, mirror: &Mirror) -> Option<&Secret> {
        self.secret(mirror.metadata.namespace.as_deref(), mirror.spec.source.secret_name.as_ref()?)
    }

    /// Files in Git rarely have the Secrets to which their Users refer.
    fn generate_missing_passwords(&mut self) {
        let mut users = std::mem::take(&mut self.users);
        for Found { resource: user, .. } in &mut users {
            let (namespace, password) = (user.metadata.namespace.as_deref(), &mut user.spec.authentication.password);
            if password.take_if(|source| self.secret(namespace, &source.secret_key_ref.name).is_none()).is_some() {
                self.without_secret.extend(user.metadata.name.clone());
            }
        }
        self.users = users;
    }

    /// Notes about the documents that are not used, and about missing Secrets.
    pub(in crate::dev) fn notes(&self) -> Vec<String> {
        let kinds: Vec<&str> = self.skipped.iter().map(String::as_str).collect();
        let skipped = (!kinds.is_empty()).then(|| format!("skipped documents of other kinds: {}", kinds.join(", ")));
        let users = self.without_secret.join(", ");
        let generated = (!users.is_empty())
            .then(|| format!("these Users get a generated password, since the files lack their Secret: {users}"));
        let of_connect = (!self.of_connect.is_empty()).then(|| {
            format!(
                "skipped {}: odradek dev runs no Kafka Connect workers; apply these resources on Kubernetes",
                self.of_connect.join(", ")
            )
        });
        let mirrors = self.mirrors_without_secret.iter();
        let mirrors = mirrors.map(|name| format!("skipped Mirror {name}, since the files lack its Secret"));
        let captures = self.captures.iter().map(capture_note);
        skipped.into_iter().chain(of_connect).chain(captures).chain(mirrors).chain(generated).collect()
    }

    /// The Secret with this name.
    pub(in crate::dev) fn secret(&self, namespace: Option<&str>, name: &str) -> Option<&Secret> {
        let is_wanted = |secret: &&Secret| {
            secret.metadata.name.as_deref() == Some(name) && secret.metadata.namespace.as_deref() == namespace
        };
        self.secrets.iter().map(|found| &found.resource).find(is_wanted)
    }
}

/// Records from a laptop must not reach the tables of production, so a Capture does not run. The note has the local equivalent.
fn capture_note(capture: &Capture) -> String {
    let options = capture.spec.topics.iter().map(|topic| match topic.value.unwrap_or_default() {
        ValueFormat::Registry => format!("--capture {}", topic.name),
        ValueFormat::Json => format!("--capture {}:json", topic.name),
        ValueFormat::Bytes => format!("--capture {}:bytes", topic.name),
    });
    format!(
        "skipped Capture {}: odradek dev does not write to {}; for tables in a local directory, pass {}",
        capture.metadata.name.as_deref().unwrap_or_default(),
        capture.spec.storage.url,
        options.collect::<Vec<_>>().join(" ")
    )
}

/// The namespace in which the other resources expect their Cluster, if they name only one. On Kubernetes, Argo CD or
/// `kubectl -n` gives it to the other resources.
fn implied_namespace(documents: &[(String, Value)]) -> Option<&str> {
    let named: BTreeSet<&str> = documents
        .iter()
        .filter(|(_, one)| matches!(schema::kind_of(one), Some(Kind::Topic | Kind::Group | Kind::User | Kind::Mirror)))
        .filter_map(|(_, one)| {
            one["spec"]["clusterRef"]["namespace"].as_str().or(one["metadata"]["namespace"].as_str())
        })
        .collect();
    named.first().copied().filter(|_| named.len() == 1)
}

/// Adds a document, or the resources in a `List`, as `kubectl get --output yaml` prints them.
fn add_document(source: String, mut document: Value, documents: &mut Vec<(String, Value)>) {
    let is_list = document["kind"] == "List" && document["apiVersion"] == "v1";
    match document.get_mut("items").filter(|_| is_list).map(Value::take) {
        Some(Value::Array(items)) => {
            documents.extend((1..).zip(items).map(|(number, item)| (format!("{source}, item {number}"), item)));
        }
        _ => documents.push((source, document)),
    }
}

/// Refuses a kind or version of Odradek's group that does not exist. If such a document was skipped, what it describes
/// would be deleted.
fn check_other(document: &Value) -> Result<()> {
    let version = document["apiVersion"].as_str().unwrap_or_default();
    let is_of_group = version.split('/').next().is_some_and(|group| group.eq_ignore_ascii_case(GROUP));
    let kind = document["kind"].as_str().unwrap_or_default();
    ensure!(
        !is_of_group,
        "there is no kind {kind:?} in {version}; {GROUP}/{VERSION} has {}",
        Kind::ALL.map(Kind::name).join(", ")
    );
    Ok(())
}

/// The kind, if `odradek dev` uses such resources.
fn kind(document: &Value) -> Option<&'static str> {
    let is_secret = document["apiVersion"] == "v1" && document["kind"] == "Secret";
    schema::kind_of(document).map(Kind::name).or(is_secret.then_some("Secret"))
}

/// Refuses names that Kubernetes refuses, since they are also names of folders.
pub(in crate::dev) fn check_name(field: &str, name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-' || byte == b'.';
    let is_name = name.bytes().all(is_allowed) && name.starts_with(|first: char| first.is_ascii_alphanumeric());
    ensure!(
        is_name && name.len() <= MAX_NAME_LENGTH,
        "{field}: {name:?} is not a name on Kubernetes; use lower-case letters, digits, - and ."
    );
    Ok(())
}

/// Adds what the API server would add: the namespace, and an id. Returns the id.
fn identify(document: &mut Value, kind: &str, namespace: &str) -> Result<String> {
    let name = document["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    check_name("metadata.name", &name)?;
    let namespace = document["metadata"]["namespace"].as_str().unwrap_or(namespace).to_owned();
    let id = format!("{kind} {name} in namespace {namespace}");
    document["metadata"]["namespace"] = json!(namespace);
    document["metadata"]["uid"] = json!(id);
    // Exported resources have the state of another cluster.
    document.as_object_mut().map(|fields| fields.remove("status"));
    Ok(id)
}

fn typed<T: DeserializeOwned>(source: String, mut document: Value) -> Result<Found<T>> {
    if let Some(schema) = schema::kind_of(&document).map(schema::of) {
        schema::remove_nulls(&mut document["spec"], schema);
        let mut errors = Vec::new();
        schema::check(&document["spec"], schema, "spec", &mut errors);
        ensure!(errors.is_empty(), "{source}: {}", errors.join("; "));
    }
    let resource = serde_json::from_value(document).with_context(|| source.clone())?;
    Ok(Found { source, resource })
}

/// Moves the texts of `stringData` to `data`, as the API server does.
fn secret(mut found: Found<Secret>) -> Found<Secret> {
    let texts = found.resource.string_data.take().unwrap_or_default().into_iter();
    found.resource.data.get_or_insert_default().extend(texts.map(|(key, text)| (key, ByteString(text.into_bytes()))));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str =
        "{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: a}, spec: {clusterRef: {name: c}}}";

    fn parse(text: &str) -> Result<Resources, String> {
        Resources::parse(&[("f.yaml".into(), text.to_owned())]).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn errors_name_file_document_and_field() {
        for (text, expected) in [
            (format!("{TOPIC}\n---\n{}", TOPIC.replace("name: a", "name: ../a")), "f.yaml, document 2: metadata.name"),
            (format!("{TOPIC}\n---\n{TOPIC}"), "f.yaml, document 2: another document has Topic a in namespace default"),
            (
                TOPIC.replace("clusterRef", "cluster"),
                "f.yaml, document 1, Topic a: spec.clusterRef: required; spec.cluster:",
            ),
            ("a: [".to_owned(), "f.yaml: not valid YAML"),
            (TOPIC.replace("kind: Topic", "kind: topic"), "f.yaml, document 1: there is no kind \"topic\""),
            (TOPIC.replace("v1alpha1", "v1"), "f.yaml, document 1: there is no kind \"Topic\" in odradek.dev/v1;"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn resources_without_a_namespace_get_the_only_one_that_others_name() {
        let topic = |namespace: &str| TOPIC.replace("name: a", &format!("name: b, namespace: {namespace}"));
        for (others, expected) in [
            (topic("shop"), "shop"),
            (topic("shop").replace("name: c", "name: c, namespace: kafka"), "kafka"),
            (format!("{}\n---\n{}", topic("shop"), topic("bank")), "default"),
        ] {
            let resources = parse(&format!("{TOPIC}\n---\n{others}")).unwrap();
            assert_eq!(resources.topics[0].resource.metadata.namespace.as_deref(), Some(expected));
        }
    }

    #[test]
    fn resources_in_a_list_are_used_and_empty_fields_are_left_out() {
        let topic = TOPIC.replace("{clusterRef", "{config: null, partitions: , clusterRef");
        let list = parse(&format!("{{apiVersion: v1, kind: List, items: [{topic}, {{kind: ConfigMap}}]}}")).unwrap();
        assert_eq!(list.topics.len(), 1);
        assert_eq!(list.topics[0].source, "f.yaml, document 1, item 1, Topic a");
        assert_eq!(list.notes(), ["skipped documents of other kinds: ConfigMap"]);
    }

    #[test]
    fn connects_and_connectors_are_skipped_with_a_note() {
        let document = |kind| format!("{{apiVersion: odradek.dev/v1alpha1, kind: {kind}, metadata: {{name: a}}}}");
        let notes = parse(&["Connect", "Connector"].map(document).join("\n---\n")).unwrap().notes();
        assert!(notes[0].starts_with("skipped Connect a, Connector a: odradek dev runs no"), "{notes:?}");
    }

    #[test]
    fn a_user_gets_a_generated_password_only_if_its_secret_is_missing() {
        let user = "{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: a}, spec: {clusterRef: {name: c}, \
            authentication: {type: scram-sha-512, password: {secretKeyRef: {name: s, key: k}}}}}";
        let alone = parse(user).unwrap();
        assert_eq!(alone.users[0].resource.spec.authentication.password, None);
        assert_eq!(alone.notes(), ["these Users get a generated password, since the files lack their Secret: a"]);
        let both = parse(&format!("{user}\n---\n{{apiVersion: v1, kind: Secret, metadata: {{name: s}}}}")).unwrap();
        assert!(both.users[0].resource.spec.authentication.password.is_some() && both.notes().is_empty());
    }

    #[test]
    fn a_mirror_is_skipped_if_its_secret_is_missing() {
        let mirror = "{apiVersion: odradek.dev/v1alpha1, kind: Mirror, metadata: {name: a}, spec: {clusterRef: {name: c}, \
            source: {bootstrapServers: 'kafka:9092', tls: true, secretName: s}, topics: {include: [orders]}}}";
        let alone = parse(mirror).unwrap();
        assert!(alone.mirrors.is_empty());
        assert_eq!(alone.notes(), ["skipped Mirror a, since the files lack its Secret"]);
        let both = parse(&format!("{mirror}\n---\n{{apiVersion: v1, kind: Secret, metadata: {{name: s}}}}")).unwrap();
        assert!(both.mirrors.len() == 1 && both.notes().is_empty());
    }

    #[test]
    fn other_kinds_are_skipped_and_texts_of_secrets_are_data() {
        let text = "
apiVersion: v1
kind: Secret
metadata: {name: s, namespace: shop}
stringData: {password: secret}
---
apiVersion: v1
kind: ConfigMap
---
a: b
---
- a
";
        let resources = parse(text).unwrap();
        let data = resources.secret(Some("shop"), "s").unwrap().data.clone().unwrap();
        assert_eq!(data["password"].0, b"secret");
        assert_eq!(resources.secret(Some("other"), "s"), None);
        assert_eq!(resources.skipped.into_iter().collect::<Vec<_>>(), ["ConfigMap", "no kind"]);
    }
}
