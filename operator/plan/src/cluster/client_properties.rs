// SPDX-License-Identifier: Apache-2.0
//! The parts of a client's `client.properties` that depend only on the listener, and the format of that file. Does no I/O.

use super::client_access::ClientListener;

/// Name of the file with all settings of Java's clients and of the command `odradek`.
pub(crate) const PROPERTIES: &str = "client.properties";

/// The file [`PROPERTIES`] without credentials, for a listener without authentication or for a client that brings its tokens.
pub(crate) fn without_login(listener: &ClientListener) -> String {
    let mut settings = vec![
        ("bootstrap.servers", listener.bootstrap_servers.clone()),
        ("security.protocol", listener.security_protocol().to_owned()),
    ];
    settings.extend(listener.mechanism().map(|mechanism| ("sasl.mechanism", mechanism.to_owned())));
    settings.extend(listener.ca.as_deref().into_iter().flat_map(trust_store));
    lines(&settings)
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
