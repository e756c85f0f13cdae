// SPDX-License-Identifier: Apache-2.0
//! Builds the Mirrors that a conversion proposes. A Mirror makes its topics read-only and is an alternative to MirrorMaker, so it
//! is never among the converted resources, and the user has to ask for it.

use odradek_crds::Kind;
use odradek_model::{MirrorSource, NamePatterns, SourceAuthentication};
use serde_json::{Value, json};

use crate::resource::{self, compact};
use crate::validate;

/// The topics that MirrorMaker 2 creates for itself, and never copies (`ReplicationPolicy.isMM2InternalTopic`).
pub(crate) const MIRROR_MAKER_TOPICS: [&str; 2] = ["mm2*.internal", "*.checkpoints.internal"];

/// The content of a proposed Mirror.
pub(crate) struct Proposal<'a> {
    pub(crate) name: &'a str,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) cluster: &'a str,
    pub(crate) source: MirrorSource,
    pub(crate) topics: NamePatterns,
    pub(crate) groups: NamePatterns,
}

impl Proposal<'_> {
    /// The resource, or the reason why it would be rejected.
    pub(crate) fn resource(&self) -> Result<Value, String> {
        let MirrorSource { bootstrap, tls, authentication } = &self.source;
        let has_login = *authentication != SourceAuthentication::None;
        let patterns =
            |names: &NamePatterns| compact(json!({"include": names.include, "exclude": compact(json!(names.exclude))}));
        let spec = json!({
            "clusterRef": {"name": self.cluster},
            "source": {
                "bootstrapServers": bootstrap.join(","),
                "tls": tls.then_some(true),
                "authentication": has_login.then(|| json!({"type": authentication.name()})),
                "secretName": (*tls || has_login).then(|| self.secret_name()),
            },
            "topics": patterns(&self.topics),
            "groups": patterns(&self.groups),
        });
        let resource = resource::new(Kind::Mirror, self.name, self.namespace, spec);
        let refusals = validate::refusals(&resource);
        if refusals.is_empty() { Ok(resource) } else { Err(format!("it would be rejected: {}", refusals.join("; "))) }
    }

    fn secret_name(&self) -> String {
        format!("{}-source", self.name)
    }

    /// The part of a finding that asks for the Secret; empty if the Mirror needs none.
    pub(crate) fn secret_step(&self) -> String {
        let mut keys = match self.source.authentication {
            SourceAuthentication::None => Vec::new(),
            SourceAuthentication::Tls => vec!["user.crt", "user.key"],
            _ => vec!["username", "password"],
        };
        keys.extend(self.source.tls.then_some("ca.crt (unless a public CA has signed the source's certificates)"));
        if keys.is_empty() {
            return String::new();
        }
        format!("; first create the Secret {} with these keys: {}", self.secret_name(), keys.join(", "))
    }
}

/// The login for a SASL mechanism or a client certificate, or the reason why a mirror cannot use it.
pub(crate) fn authentication(mechanism: Option<&str>, has_certificate: bool) -> Result<SourceAuthentication, String> {
    match mechanism {
        None if has_certificate => Ok(SourceAuthentication::Tls),
        None => Ok(SourceAuthentication::None),
        Some("PLAIN") => Ok(SourceAuthentication::Plain),
        Some("SCRAM-SHA-256") => Ok(SourceAuthentication::ScramSha256),
        Some("SCRAM-SHA-512") => Ok(SourceAuthentication::ScramSha512),
        Some(_) => Err("a mirror logs in only with PLAIN, SCRAM or a certificate".to_owned()),
    }
}
