// SPDX-License-Identifier: Apache-2.0
//! Sets up secured connections to `odradek dev`. The options use the same names and values as the clients' settings.
//!
//! The command itself creates the certificates, the user and the clients' configuration.
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, ValueEnum};
use odradek_assembly::config::{ClientAuth, PrincipalMapping, SaslConfig, SaslMechanism, ScramMechanism, TlsConfig};

use super::certificates::{self, CertificateFiles};
use super::login::{LoginOptions, PASSWORD_VARIABLE};
use crate::output::UsageError;

/// The files are beside the data directory, since brokers refuse directories with other files. Its name is followed by
/// this.
const FOLDER_SUFFIX: &str = "-security";
/// The clients' setting with their password.
const LOGIN_SETTING: &str = "sasl.jaas.config";

#[derive(Debug, Args)]
pub(super) struct SecurityOptions {
    /// Security protocol for clients, as in their `security.protocol` setting. Certificates and a client configuration
    /// are generated next to the data directory, and printed.
    #[arg(long, value_enum, ignore_case = true, value_name = "PROTOCOL", default_value_t = SecurityProtocol::Plaintext)]
    security_protocol: SecurityProtocol,
    /// Require a client certificate (mutual TLS), and generate one. Only with the SSL protocol.
    #[arg(long)]
    client_certificate: bool,
    /// SASL mechanism, as in the clients' setting `sasl.mechanism`; by default SCRAM-SHA-512.
    #[arg(long, value_enum, ignore_case = true, value_name = "NAME")]
    sasl_mechanism: Option<Mechanism>,
    #[command(flatten)]
    login: LoginOptions,
}

impl SecurityOptions {
    pub(super) fn is_plaintext(&self) -> bool {
        self.security_protocol == SecurityProtocol::Plaintext
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SecurityProtocol {
    #[value(name = "PLAINTEXT")]
    Plaintext,
    #[value(name = "SSL")]
    Ssl,
    #[value(name = "SASL_PLAINTEXT")]
    SaslPlaintext,
    #[value(name = "SASL_SSL")]
    SaslSsl,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mechanism {
    #[value(name = "SCRAM-SHA-256")]
    ScramSha256,
    #[value(name = "SCRAM-SHA-512")]
    ScramSha512,
    #[value(name = "PLAIN")]
    Plain,
}

/// The security of the client listeners.
#[derive(Debug, Default)]
pub(super) struct Security {
    pub(super) tls: Option<TlsConfig>,
    pub(super) sasl: Option<SaslConfig>,
    /// The user to create.
    pub(super) user: Option<User>,
    /// The clients' settings, without the addresses of the brokers.
    client: Vec<(&'static str, String)>,
    /// The folder of certificates.
    pub(super) folder: PathBuf,
}

/// The user for SASL.
#[derive(Debug, Clone)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) password: String,
    /// The kind of its credential.
    pub(super) mechanism: ScramMechanism,
    /// Whether the password must not be printed.
    is_secret: bool,
}

/// The files with the clients' configuration.
#[derive(Debug)]
pub(super) struct ClientFiles {
    /// For Java.
    pub(super) properties: PathBuf,
    /// For librdkafka.
    librdkafka: PathBuf,
}

impl Security {
    /// Makes the certificates. `hosts` are the names and addresses of the brokers.
    pub(super) fn new(options: &SecurityOptions, data: &Path, hosts: &[String]) -> Result<Self> {
        use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
        let protocol = options.security_protocol;
        let check = |is_valid: bool, problem: &str| {
            if is_valid { Ok(()) } else { Err(UsageError(problem.to_owned())) }
        };
        check(!options.client_certificate || protocol == Ssl, "--client-certificate needs --security-protocol SSL")?;
        let has_sasl_options = options.login.is_used() || options.sasl_mechanism.is_some();
        check(
            !has_sasl_options || matches!(protocol, SaslPlaintext | SaslSsl),
            "--user, --password-file and --sasl-mechanism need --security-protocol SASL_SSL or SASL_PLAINTEXT",
        )?;
        let mut security = Self { folder: beside(data, FOLDER_SUFFIX)?, ..Self::default() };
        if protocol == Plaintext {
            return Ok(security);
        }
        let name = protocol.to_possible_value().map_or_default(|value| value.get_name().to_owned());
        security.client.push(("security.protocol", name));
        if matches!(protocol, Ssl | SaslSsl) {
            let files = CertificateFiles::make(&security.folder, hosts)?;
            let path = |path: &Path| path.display().to_string();
            security.client.push(("ssl.truststore.type", "PEM".to_owned()));
            security.client.push(("ssl.truststore.location", path(&files.authority)));
            if options.client_certificate {
                security.client.push(("ssl.keystore.type", "PEM".to_owned()));
                security.client.push(("ssl.keystore.location", path(&files.client)));
            }
            security.tls = Some(TlsConfig {
                certificate: files.broker,
                key: files.broker_key,
                client_ca: options.client_certificate.then_some(files.authority),
                client_auth: if options.client_certificate { ClientAuth::Required } else { ClientAuth::None },
                principal_mapping: PrincipalMapping::default(),
                operator_keys: None,
                allows_plaintext: false,
            });
        }
        if matches!(protocol, SaslPlaintext | SaslSsl) {
            let login = options.login.login(std::env::var_os(PASSWORD_VARIABLE))?;
            let (mechanism, module, credential) = match options.sasl_mechanism.unwrap_or(Mechanism::ScramSha512) {
                Mechanism::ScramSha256 => {
                    (SaslMechanism::ScramSha256, "scram.ScramLoginModule", ScramMechanism::Sha256)
                }
                Mechanism::ScramSha512 => {
                    (SaslMechanism::ScramSha512, "scram.ScramLoginModule", ScramMechanism::Sha512)
                }
                Mechanism::Plain => (SaslMechanism::Plain, "plain.PlainLoginModule", ScramMechanism::Sha512),
            };
            let module = format!(
                "org.apache.kafka.common.security.{module} required username=\"{}\" password=\"{}\";",
                login.name, login.password
            );
            security.client.push(("sasl.mechanism", mechanism.name().to_owned()));
            security.client.push((LOGIN_SETTING, module));
            security.sasl = Some(SaslConfig { mechanisms: vec![mechanism], tokens: None });
            let (name, password, is_secret) = (login.name, login.password, login.is_secret);
            security.user = Some(User { name, password, mechanism: credential, is_secret });
        }
        Ok(security)
    }

    /// Whether the user's password came from a file or the environment.
    pub(super) fn has_secret_password(&self) -> bool {
        self.user.as_ref().is_some_and(|user| user.is_secret)
    }

    /// The clients' settings, without a password that must not be printed.
    pub(super) fn printable(&self) -> impl Iterator<Item = &(&'static str, String)> {
        let is_secret = self.has_secret_password();
        self.client.iter().filter(move |(name, _)| !(is_secret && *name == LOGIN_SETTING))
    }

    /// Writes the configuration of clients. Returns `None` if they need none.
    pub(super) fn write_client_files(&self, bootstrap: &str) -> Result<Option<ClientFiles>> {
        if self.client.is_empty() {
            return Ok(None);
        }
        std::fs::create_dir_all(&self.folder)?;
        let path = |name: &str| self.folder.join(name);
        let files = ClientFiles { properties: path("client.properties"), librdkafka: path("librdkafka.conf") };
        let java = self.client.iter().map(|(name, value)| (*name, value.as_str())).collect();
        for (path, settings) in [(&files.properties, java), (&files.librdkafka, self.librdkafka_settings())] {
            let mut text = format!("bootstrap.servers={bootstrap}\n");
            for (name, value) in settings {
                let _ = writeln!(text, "{name}={value}");
            }
            certificates::write(path, &text)?;
        }
        Ok(Some(files))
    }

    /// The clients' settings in librdkafka.
    fn librdkafka_settings(&self) -> Vec<(&'static str, &str)> {
        let mut settings = Vec::new();
        for (name, value) in &self.client {
            match *name {
                "security.protocol" | "sasl.mechanism" => settings.push((*name, value.as_str())),
                "ssl.truststore.location" => settings.push(("ssl.ca.location", value)),
                // The file also has the key.
                "ssl.keystore.location" => {
                    settings.extend([("ssl.certificate.location", value.as_str()), ("ssl.key.location", value)]);
                }
                _ => {}
            }
        }
        if let Some(user) = &self.user {
            settings.extend([("sasl.username", user.name.as_str()), ("sasl.password", &user.password)]);
        }
        settings
    }
}

/// The path beside the data directory whose name is followed by `suffix`.
pub(super) fn beside(data: &Path, suffix: &str) -> Result<PathBuf> {
    let data = std::path::absolute(data)?;
    let mut name = data.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    Ok(data.with_file_name(name))
}
