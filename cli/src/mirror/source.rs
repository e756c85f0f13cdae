// SPDX-License-Identifier: Apache-2.0
//! The options that say how the brokers reach the source of a mirror. The files are read here, and their content is sent.
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{ArgGroup, Args};
use odradek_admin::mirror::SourceCredentials;
use odradek_model::{MirrorSource, SourceAuthentication};

use crate::connection::{Files, mirror_source, parse_address, profile};
use crate::output::UsageError;
use crate::user::read_password;

/// Environment variable with the password of `--source-user`.
const PASSWORD_VARIABLE: &str = "ODRADEK_SOURCE_PASSWORD";

#[derive(Debug, Args)]
#[command(next_help_heading = "Source")]
#[command(group = ArgGroup::new("source_file").conflicts_with("source_security"))]
#[command(group = ArgGroup::new("source_security").multiple(true).requires("source"))]
pub(super) struct SourceOptions {
    /// Addresses of the source's brokers, as this cluster's brokers reach them. By default bootstrap.servers of
    /// --source-config or --source-profile.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_address)]
    source: Vec<String>,
    /// File with the addresses, TLS and SASL settings of Kafka's Java client for the source.
    #[arg(long, value_name = "FILE", group = "source_file")]
    source_config: Option<PathBuf>,
    /// Use this profile of `odradek profile` for the source. The brokers store its password or key.
    #[arg(long, value_name = "NAME", value_parser = profile::find, group = "source_file")]
    source_profile: Option<PathBuf>,
    /// Connect with TLS. Without --source-ca-file, the brokers trust the authorities of their system.
    #[arg(long, group = "source_security")]
    source_tls: bool,
    /// PEM file with the certificate authorities of the source's brokers. Implies --source-tls.
    #[arg(long, value_name = "FILE", group = "source_security")]
    source_ca_file: Option<PathBuf>,
    /// The user for the login at the source. Its password comes from --source-password-file, from the variable
    /// `ODRADEK_SOURCE_PASSWORD`, or else from the standard input.
    #[arg(long, value_name = "NAME", group = "source_security")]
    source_user: Option<String>,
    /// File whose only line is the password of --source-user.
    #[arg(long, value_name = "FILE", requires = "source_user")]
    source_password_file: Option<PathBuf>,
    /// The SASL mechanism for --source-user; by default scram-sha-512.
    #[arg(long, value_name = "MECHANISM", requires = "source_user", ignore_case = true)]
    #[arg(value_parser = PossibleValuesParser::new(["plain", "scram-sha-256", "scram-sha-512"]).map(|name| name.to_lowercase()))]
    source_mechanism: Option<String>,
    /// PEM file with a client certificate and its chain. Implies --source-tls.
    #[arg(long, value_name = "FILE", requires = "source_key_file", group = "source_security")]
    source_certificate_file: Option<PathBuf>,
    /// PEM file with the key of that certificate, not encrypted.
    #[arg(long, value_name = "FILE", requires = "source_certificate_file")]
    source_key_file: Option<PathBuf>,
}

impl SourceOptions {
    /// Returns `None` if no option names a source.
    pub(super) fn read(self) -> Result<Option<(MirrorSource, SourceCredentials)>> {
        if let Some(path) = self.source_config.as_ref().or(self.source_profile.as_ref()) {
            return mirror_source::read(path, self.source).map(Some);
        }
        if self.source.is_empty() {
            return Ok(None);
        }
        let read = |path: &Option<PathBuf>| path.as_deref().map(read_text).transpose();
        let credentials = SourceCredentials {
            password: self.source_user.as_deref().map(|user| self.password(user)).transpose()?,
            ca_pem: read(&self.source_ca_file)?,
            certificate_pem: read(&self.source_certificate_file)?,
            key_pem: read(&self.source_key_file)?,
            username: self.source_user,
        };
        let chosen = self.source_mechanism.as_deref().and_then(SourceAuthentication::from_name);
        let authentication = match (&credentials.username, &credentials.certificate_pem) {
            (Some(_), _) => chosen.unwrap_or(SourceAuthentication::ScramSha512),
            (None, Some(_)) => SourceAuthentication::Tls,
            (None, None) => SourceAuthentication::None,
        };
        let tls = self.source_tls || credentials.ca_pem.is_some() || credentials.certificate_pem.is_some();
        Ok(Some((MirrorSource { bootstrap: self.source, tls, authentication }, credentials)))
    }

    fn password(&self, user: &str) -> Result<String> {
        let password = match (&self.source_password_file, std::env::var(PASSWORD_VARIABLE)) {
            (Some(path), _) => read_text(path)?.trim_end_matches(['\r', '\n']).to_owned(),
            (None, Ok(password)) if !password.is_empty() => password,
            (None, _) => read_password(format!("{user} at the source"))?.password,
        };
        if password.is_empty() || password.contains('\n') {
            let ways = format!("--source-password-file, {PASSWORD_VARIABLE} or the standard input");
            return Err(UsageError(format!("--source-user needs a password of one line, from {ways}")).into());
        }
        Ok(password)
    }
}

fn read_text(path: &Path) -> Result<String> {
    String::from_utf8(Files::default().read(path)?).ok().with_context(|| format!("{} is not text", path.display()))
}
