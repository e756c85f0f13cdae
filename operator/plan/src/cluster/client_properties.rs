// SPDX-License-Identifier: Apache-2.0
//! The parts of a client's `client.properties` that depend only on the listener, and the format of that file. Does no I/O.

use super::client_access::{ClientListener, ClientService, ListenerAuthentication};

/// Name of the file with all settings of Java's clients and of the command `odradek`.
pub(crate) const PROPERTIES: &str = "client.properties";
/// The first setting for the schema registry. These are the last ones of the file.
const REGISTRY_URL: &str = "schema.registry.url";

/// The file [`PROPERTIES`] without credentials, for a listener without authentication or for a client that brings its tokens.
pub(crate) fn without_login(listener: &ClientListener) -> String {
    let mut settings = vec![
        ("bootstrap.servers", listener.bootstrap_servers.clone()),
        ("security.protocol", listener.security_protocol().to_owned()),
    ];
    settings.extend(listener.mechanism().map(|mechanism| ("sasl.mechanism", mechanism.to_owned())));
    settings.extend(listener.ca.as_deref().into_iter().flat_map(trust_store));
    let usable = [ListenerAuthentication::None, listener.authentication];
    settings.extend(listener.registry.iter().filter(|of| usable.contains(&of.authentication)).flat_map(registry));
    lines(&settings)
}

/// The settings of Confluent's serializers. They log in with the credentials for the brokers, so that a console uses those of its
/// visitor, and not its own.
pub(crate) fn registry(registry: &ClientService) -> Vec<(&'static str, String)> {
    let mut settings = vec![(REGISTRY_URL, registry.url.clone())];
    settings.extend(match registry.authentication {
        ListenerAuthentication::None | ListenerAuthentication::Certificate => None,
        ListenerAuthentication::Scram(_) | ListenerAuthentication::Plain => {
            Some(("basic.auth.credentials.source", "SASL_INHERIT".into()))
        }
        ListenerAuthentication::Token | ListenerAuthentication::ServiceAccount => {
            Some(("bearer.auth.credentials.source", "SASL_OAUTHBEARER_INHERIT".into()))
        }
    });
    if let Some(ca) = &registry.ca {
        settings.push(("schema.registry.ssl.truststore.type", "PEM".into()));
        settings.push(("schema.registry.ssl.truststore.certificates", line(ca)));
    }
    settings
}

/// The part of a file that [`registry`] has added. It has no secret.
pub(crate) fn registry_part(file: &str) -> Option<&str> {
    file.split_once(&format!("\n{REGISTRY_URL}=")).map(|(_, part)| part)
}

/// The settings for trusting these CAs. The certificates are in the file itself, so that it works in every folder.
pub(crate) fn trust_store(ca: &str) -> [(&'static str, String); 2] {
    [("ssl.truststore.type", "PEM".into()), ("ssl.truststore.certificates", line(ca))]
}

/// A text of several lines as the value of a setting in a Java properties file.
pub(crate) fn line(pem: &str) -> String {
    pem.trim_end().replace('\n', "\\n")
}

/// The text of a file with these settings.
pub(crate) fn lines(settings: &[(&str, String)]) -> String {
    settings.iter().flat_map(|(name, value)| [name, "=", value, "\n"]).collect()
}
