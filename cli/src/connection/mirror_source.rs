// SPDX-License-Identifier: Apache-2.0
//! Turns the configuration of Kafka's Java client into the source of a mirror. Brokers open no file for a mirror, so the
//! certificates of all kinds of stores become PEM.
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use odradek_admin::mirror::SourceCredentials;
use odradek_model::{MirrorSource, SourceAuthentication};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::command_config::interpret;
use super::files::Files;
use super::properties::Properties;
use super::{jaas, stores};

/// The length of a line in PEM (RFC 7468, section 2).
const PEM_LINE: usize = 64;

/// Reads a file like that of `--command-config`. `addresses` take precedence over its own.
pub(crate) fn read(path: &Path, addresses: Vec<String>) -> Result<(MirrorSource, SourceCredentials)> {
    let settings = Properties::read(path)?;
    convert(&settings, addresses).with_context(|| format!("the source in {}", path.display()))
}

fn convert(settings: &Properties, addresses: Vec<String>) -> Result<(MirrorSource, SourceCredentials)> {
    let files = &mut Files::default();
    let config = interpret(settings, files)?;
    let mut source = MirrorSource {
        bootstrap: if addresses.is_empty() { config.bootstrap } else { addresses },
        tls: config.tls.is_some(),
        authentication: SourceAuthentication::None,
    };
    ensure!(!source.bootstrap.is_empty(), "bootstrap.servers is missing");
    let mut credentials = SourceCredentials::default();
    if source.tls {
        credentials.ca_pem = stores::authorities(settings, files)?.as_deref().map(certificates_pem);
        if let Some((chain, key)) = stores::identity(settings, files)? {
            let label = match key {
                PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
                PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
                _ => "PRIVATE KEY",
            };
            credentials.certificate_pem = Some(certificates_pem(&chain));
            credentials.key_pem = Some(pem(label, key.secret_der()));
            source.authentication = SourceAuthentication::Tls;
        }
    }
    if settings.get("security.protocol").is_some_and(|protocol| protocol.to_ascii_uppercase().starts_with("SASL_")) {
        source.authentication = match settings.get("sasl.mechanism") {
            Some("PLAIN") => SourceAuthentication::Plain,
            Some("SCRAM-SHA-256") => SourceAuthentication::ScramSha256,
            Some("SCRAM-SHA-512") => SourceAuthentication::ScramSha512,
            _ => bail!("a mirror can log in only with PLAIN, SCRAM or a certificate; use such an account"),
        };
        let options = jaas::options(settings.get("sasl.jaas.config").context("sasl.jaas.config is missing")?)?;
        credentials.username = options.get("username").map(str::to_owned);
        credentials.password = options.get("password").map(str::to_owned);
    }
    Ok((source, credentials))
}

fn certificates_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| pem("CERTIFICATE", certificate)).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(PEM_LINE / 4 * 3).map(|chunk| BASE64.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert_text(text: &str) -> Result<(MirrorSource, SourceCredentials)> {
        convert(&Properties::parse(format!("bootstrap.servers=kafka\n{text}").as_bytes())?, Vec::new())
    }

    #[test]
    fn certificates_of_a_java_client_become_pem() {
        let generated = rcgen::generate_simple_self_signed(["kafka".to_owned()]).unwrap();
        let (certificate, key) = (generated.cert.pem(), generated.signing_key.serialize_pem());
        let [one_line, key_line] = [&certificate, &key].map(|pem| pem.replace('\n', " "));
        let (source, credentials) = convert_text(&format!(
            "security.protocol=SSL\nssl.truststore.certificates={one_line}\n\
             ssl.keystore.certificate.chain={one_line}\nssl.keystore.key={key_line}"
        ))
        .unwrap();
        let (bootstrap, authentication) = (vec!["kafka:9092".to_owned()], SourceAuthentication::Tls);
        assert_eq!(source, MirrorSource { bootstrap, tls: true, authentication });
        let found = [credentials.ca_pem, credentials.certificate_pem, credentials.key_pem];
        assert_eq!(found, [certificate.clone(), certificate, key].map(Some));
    }

    #[test]
    fn passwords_are_taken_and_tokens_are_rejected() {
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
                     sasl.jaas.config=m required username=\"alice\" password=\"hunter2\";";
        let (source, credentials) = convert_text(login).unwrap();
        assert_eq!((source.tls, source.authentication), (false, SourceAuthentication::Plain));
        assert_eq!([credentials.username, credentials.password], ["alice", "hunter2"].map(|text| Some(text.into())));
        let error = convert_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER").unwrap_err();
        assert!(error.to_string().contains("only with PLAIN, SCRAM or a certificate"), "{error}");
    }
}
