// SPDX-License-Identifier: Apache-2.0
//! Converts the values of settings: references of config providers (KIP-297), paths in volumes, and passwords. All of them
//! become entries of the Secrets that the workers mount.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Value, json};

use super::differences;
use crate::names;
use crate::resource::compact;
use crate::strimzi::context::Context;
use crate::strimzi::field::Field;

/// `${provider:path:key}`, whose path is optional.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| pattern(r"\$\{([^}:]+):(?:([^}:]*):)?([^}]*)\}"));
/// Names of settings with credentials. Only a plugin knows all of its own.
static SECRET_NAME: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?i-u)(password|passwd|passphrase|secret|token|credentials(\.json)?|user\.info|(secret|access|account|api|private|keystore)[._-]?key)$",
    )
});
/// Credentials within a URL, a JAAS entry, a header or a key file. A NUL stands for a reference.
static SECRET_VALUE: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"(?i)(password|pwd|secret|token|(account|access)key) *= *["']?[^\x00"' ]|://[^/@: ]*:[^/@\x00 ]+@|private key-|authorization: *[a-z]+ [^\x00]"#,
    )
});

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

#[derive(Clone, Copy)]
enum Provider {
    Secrets,
    Directory,
    Variables,
    Other,
}

/// Where the old workers get their secrets, and which Secrets the new ones need.
pub(super) struct References<'a> {
    context: &'a Context<'a>,
    /// Name of the Connect.
    pub(super) connect: &'a str,
    /// By name. Empty if the input lacks the workers.
    providers: BTreeMap<&'a str, Provider>,
    /// The Secret that is mounted at each folder.
    folders: BTreeMap<String, &'a str>,
    /// Secret and key of each variable.
    variables: BTreeMap<&'a str, (&'a str, &'a str)>,
    secrets: BTreeSet<String>,
}

impl<'a> References<'a> {
    pub(super) fn new(context: &'a Context<'a>, connect: &'a str) -> Self {
        let (providers, folders, variables, secrets) = Default::default();
        Self { context, connect, providers, folders, variables, secrets }
    }

    /// Reads the workers' providers, variables and volumes. `connection` has their settings.
    pub(super) fn learn(&mut self, connection: &Field<'a>) {
        let (spec, config) = (self.context.spec(), connection.get("config"));
        self.providers.extend([
            ("strimzisecrets", Provider::Secrets),
            ("strimzidir", Provider::Directory),
            ("strimzienv", Provider::Variables),
            ("strimzifile", Provider::Other),
        ]);
        for name in config.get("config.providers").text().unwrap_or_default().split(',').map(str::trim) {
            let class = config.get(&format!("config.providers.{name}.class"));
            let provider = match class.text().and_then(|class| class.rsplit('.').next()) {
                Some("KubernetesSecretConfigProvider") => Provider::Secrets,
                Some("DirectoryConfigProvider") => Provider::Directory,
                Some("EnvVarConfigProvider") => Provider::Variables,
                _ => {
                    class.lose("the workers read only entries of Secrets; put each value into one");
                    Provider::Other
                }
            };
            self.providers.insert(name, provider);
        }
        self.variables = variables(&spec).iter().filter_map(secret_variable).collect();
        for volume in spec.at("externalConfiguration.volumes").items() {
            let name = volume.get("name").text().unwrap_or_default();
            self.mount(&volume, vec![format!("/opt/kafka/external-configuration/{name}")]);
        }
        let mounts = spec.at("template.connectContainer.volumeMounts").items();
        for volume in spec.at("template.pod.volumes").items() {
            let name = volume.get("name").text();
            let own = mounts.iter().filter(|mount| mount.get("name").text() == name && !mount.get("subPath").exists());
            let folders = own.filter_map(|mount| {
                mount.get("readOnly").flag();
                Some(mount.get("mountPath").text()?.trim_end_matches('/').to_owned())
            });
            self.mount(&volume, folders.collect());
        }
    }

    fn mount(&mut self, volume: &Field<'a>, folders: Vec<String>) {
        let field = volume.at("secret.secretName");
        let Some(secret) = field.text().filter(|name| names::is_name(name) && !volume.at("secret.items").exists())
        else {
            return volume
                .lose("the workers mount only whole Secrets; put the files into one, and add it to spec.secrets");
        };
        if self.context.changes_namespace() {
            field.lose("no command copies this Secret, since its keys are unknown; create it in the new namespace");
        }
        self.secrets.insert(secret.to_owned());
        self.folders.extend(folders.into_iter().filter(|folder| !folder.is_empty()).map(|folder| (folder, secret)));
    }

    /// `spec.secrets`.
    pub(super) fn secrets(self) -> Value {
        compact(json!(self.secrets))
    }

    /// The Secret beside the Connect that has this entry: in a new namespace, a copy. `None` if a name is not valid.
    pub(super) fn locate(&self, secret: &str, key: &str) -> Option<String> {
        if !names::is_name(secret) || !names::is_secret_key(key) {
            return None;
        }
        if !self.context.changes_namespace() {
            return Some(secret.to_owned());
        }
        let copy = self.context.secret_name(&format!("{secret}-strimzi-copy"));
        self.context.copy_secret((secret, key), (&copy, key));
        Some(copy)
    }

    /// The new reference to an entry of a Secret beside the old workers.
    pub(super) fn entry(&mut self, secret: &str, key: &str) -> Option<String> {
        self.locate(secret, key).map(|secret| self.reference(&secret, key))
    }

    fn reference(&mut self, secret: &str, key: &str) -> String {
        self.secrets.insert(secret.to_owned());
        format!("${{secret:/secrets/{secret}:{key}}}")
    }

    /// The value of a setting, unless it has a wrong type. `owner` names the connector or the workers.
    pub(super) fn setting(&mut self, owner: &str, name: &str, given: &Field<'_>) -> Option<Value> {
        let text = match given.peek() {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => given.peek().to_string(),
            _ => return None,
        };
        given.accept();
        let literal = REFERENCE.replace_all(&text, "\0");
        if let Some(class) = differences::replace_class(&text, given) {
            return Some(json!(class));
        }
        differences::report_classes(&literal, given);
        let is_plain = !literal.contains('\0') && !["", "true", "false"].contains(&text.as_str());
        let is_path = self.folders.keys().any(|folder| text.starts_with(folder));
        if (is_plain && !is_path && SECRET_NAME.is_match(name)) || SECRET_VALUE.is_match(&literal) {
            let secret = self.context.secret_name(&format!("{}-credentials", self.connect));
            let key = Some(format!("{owner}.{name}")).filter(|key| names::is_secret_key(key));
            let key = key.unwrap_or_else(|| names::resource_name(&format!("{owner}.{name}")));
            given.lose(&format!(
                "not copied, since it seems to have a credential; put the value into key {key} of Secret {secret}"
            ));
            return Some(json!(self.reference(&secret, &key)));
        }
        if !given.peek().is_string() {
            return Some(given.peek().clone());
        }
        let mut is_complete = true;
        let converted = REFERENCE.replace_all(&text, |found: &Captures<'_>| {
            let new = self.convert(found);
            is_complete &= new.is_some();
            new.unwrap_or_else(|| found[0].to_owned())
        });
        let converted = self.with_new_paths(&converted);
        differences::report_addresses(name, &literal, self.context.changes_namespace(), given);
        if is_complete {
            differences::report_paths(&converted, given);
        } else {
            given.lose(
                "the workers cannot resolve this reference; put the value into a Secret of spec.secrets, and write \
                 ${secret:/secrets/NAME:KEY}",
            );
        }
        Some(json!(converted))
    }

    fn convert(&mut self, found: &Captures<'_>) -> Option<String> {
        let (path, key) = (found.get(2).map_or("", |path| path.as_str()), &found[3]);
        match self.providers.get(&found[1]) {
            // Plugins have placeholders of their own.
            None if !self.providers.is_empty() => Some(found[0].to_owned()),
            None | Some(Provider::Other) => None,
            Some(Provider::Variables) => {
                self.variables.get(key).copied().and_then(|(secret, key)| self.entry(secret, key))
            }
            Some(Provider::Directory) => {
                self.folders.get(path.trim_end_matches('/')).copied().map(|secret| self.reference(secret, key))
            }
            Some(Provider::Secrets) => match path.split_once('/') {
                Some((namespace, _))
                    if self.context.document.namespace.as_ref().is_some_and(|own| own != namespace) =>
                {
                    None
                }
                parts => self.entry(parts.map_or(path, |(_, secret)| secret), key),
            },
        }
    }

    /// A path is a whole value, or a parameter of a URL.
    fn with_new_paths(&self, text: &str) -> String {
        let convert = |part: &str| {
            let mut folders = self.folders.iter().rev();
            let moved = folders.find_map(|(folder, secret)| {
                Some(format!("/secrets/{secret}/{}", part.strip_prefix(folder)?.strip_prefix('/')?))
            });
            moved.unwrap_or_else(|| part.to_owned())
        };
        let is_new = |before: &str| before.ends_with("${secret:");
        text.split_inclusive(['=', '"', ':', ','])
            .fold(String::new(), |before, part| if is_new(&before) { before + part } else { before + &convert(part) })
    }
}

/// The environment variables of the old workers.
pub(super) fn variables<'a>(spec: &Field<'a>) -> Vec<Field<'a>> {
    ["externalConfiguration.env", "template.connectContainer.env"]
        .iter()
        .flat_map(|path| spec.at(path).items())
        .collect()
}

/// Name, Secret and key of a variable whose value is an entry of a Secret.
pub(super) fn secret_variable<'a>(variable: &Field<'a>) -> Option<(&'a str, (&'a str, &'a str))> {
    let source = variable.at("valueFrom.secretKeyRef");
    let secret = source.get("name").text().filter(|name| names::is_name(name))?;
    let key = source.get("key").text().filter(|key| names::is_secret_key(key))?;
    Some((variable.get("name").text()?, (secret, key)))
}
