// SPDX-License-Identifier: Apache-2.0
//! The file of `--command-config`: the configuration of Kafka's Java client. Settings that are not about connections
//! are ignored.
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use odradek_client::{ClientConfig, Sasl};

use super::files::Files;
use super::properties::Properties;
use super::registry_settings::RegistrySettings;
use super::stored_login::StoredLogin;
use super::{BOOTSTRAP_VARIABLE, jaas, login, parse_address, stores};
use crate::output::UsageError;

/// Settings of librdkafka that Java's client does not have.
const LIBRDKAFKA_SETTINGS: [&str; 4] = ["sasl.username", "sasl.mechanisms", "ssl.ca.location", "ssl.key.location"];

/// A configuration and its files.
#[derive(Clone)]
pub(super) struct CommandConfig {
    path: PathBuf,
    files: Files,
    /// Has no addresses if the file has none.
    pub(super) config: ClientConfig,
    /// An error concerns only the commands that use a registry.
    pub(super) registry: Result<RegistrySettings, String>,
    /// The source of the tokens in `config`, if they come from `odradek login`.
    pub(super) login: Option<StoredLogin>,
}

/// Without the content of the files.
impl fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommandConfig").field("path", &self.path).field("config", &self.config).finish_non_exhaustive()
    }
}

impl CommandConfig {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let mut files = Files::default();
        let Content { config, registry, login } = read(path, &mut files)?;
        Ok(Self { path: path.to_owned(), files, config, registry, login })
    }

    /// Refuses `addresses` of another cluster than the file's own if the file uses the tokens of `odradek login`.
    pub(super) fn check_addresses(&self, addresses: &[String]) -> Result<()> {
        if self.login.is_some() && !addresses.iter().all(|address| self.config.bootstrap.contains(address)) {
            let message = format!(
                "the login of {} is only for its own bootstrap.servers; remove the other address, and check \
                 {BOOTSTRAP_VARIABLE}",
                self.path.display()
            );
            return Err(UsageError(message).into());
        }
        Ok(())
    }

    /// All settings of the file, followed by the options of its login module.
    pub(super) fn settings(&self) -> Vec<(String, String)> {
        let content = self.files.content(&self.path).unwrap_or_default();
        let settings = Properties::parse(content).unwrap_or_default();
        let options = settings.get("sasl.jaas.config").and_then(|text| jaas::options(text).ok()).unwrap_or_default();
        settings.iter().chain(options.iter()).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Whether [`Self::reload`] is possible.
    pub(super) fn can_reload(&self) -> bool {
        self.files.are_regular()
    }

    /// Reads the files again if one has changed. Returns whether there is a new configuration. After an error the
    /// present one stays until the next change.
    pub(super) fn reload(&mut self) -> Result<bool> {
        if !self.files.have_changed() {
            return Ok(false);
        }
        self.files = Files::default();
        let Content { config, registry, login } = read(&self.path, &mut self.files)?;
        // A console decides at its start whether it needs a login, and a half-written file must not turn TLS off.
        let kind = |config: &ClientConfig| (config.tls.is_some(), config.sasl.is_some());
        ensure!(kind(&config) == kind(&self.config), "turning TLS or the account on or off needs a restart");
        // A service may have been started with other addresses, which must not get the tokens of a login.
        let is_same_login = self.login.is_some() && config.bootstrap == self.config.bootstrap;
        ensure!(login.is_none() || is_same_login, "a new login or other addresses for it need a restart");
        (self.config, self.registry, self.login) = (config, registry, login);
        Ok(true)
    }
}

/// The fields of [`CommandConfig`] that come from the files.
struct Content {
    config: ClientConfig,
    registry: Result<RegistrySettings, String>,
    login: Option<StoredLogin>,
}

fn read(path: &Path, files: &mut Files) -> Result<Content> {
    let content = files.read(path).context("--command-config")?;
    let config = Properties::parse(&content).and_then(|settings| {
        let mut config = interpret(&settings, files)?;
        let login = StoredLogin::of(&settings, &config, files)?;
        if let Some(login) = &login {
            config.sasl = Some(Sasl::token(Arc::new(login.clone())));
        }
        let registry = RegistrySettings::read(&settings, &config, files);
        let registry = registry.map_err(|error| format!("--command-config {}: {error:#}", path.display()));
        Ok(Content { config, registry, login })
    });
    config.with_context(|| format!("--command-config {}", path.display()))
}

/// Fails unless commands could use a file with these settings. Connects to nothing.
pub(crate) fn check_settings(settings: &Properties) -> Result<()> {
    let mut files = Files::default();
    let config = interpret(settings, &mut files)?;
    StoredLogin::of(settings, &config, &mut files)?;
    RegistrySettings::read(settings, &config, &mut files).map(drop)
}

pub(super) fn interpret(settings: &Properties, files: &mut Files) -> Result<ClientConfig> {
    ensure!(settings.iter().next().is_some(), "the file has no settings");
    let has_java_setting =
        ["sasl.jaas.config", "ssl.truststore.location"].iter().any(|name| settings.get(name).is_some());
    if !has_java_setting && let Some(name) = LIBRDKAFKA_SETTINGS.iter().find(|name| settings.get(name).is_some()) {
        bail!("{name} is a setting of librdkafka; use the file for Java's client, such as client.properties");
    }
    ensure!(
        settings.get("config.providers").is_none(),
        "config.providers is not supported; write the values into the file"
    );
    let addresses =
        settings.get("bootstrap.servers").unwrap_or_default().split(',').filter(|text| !text.trim().is_empty());
    // Java's client ignores a protocol before an address.
    let bootstrap = addresses.map(|text| parse_address(text.split_once("://").map_or(text, |(_, address)| address)));
    let bootstrap = bootstrap.collect::<Result<_, _>>().map_err(|error| anyhow!("bootstrap.servers: {error}"))?;
    let (has_tls, has_sasl) = match settings.get("security.protocol").map(str::to_ascii_uppercase).as_deref() {
        None | Some("PLAINTEXT") => (false, false),
        Some("SSL") => (true, false),
        Some("SASL_PLAINTEXT") => (false, true),
        Some("SASL_SSL") => (true, true),
        Some(_) => bail!("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"),
    };
    let tls = if has_tls { Some(stores::tls(settings, files)?) } else { None };
    let sasl = if has_sasl { login::sasl(settings, files)? } else { None };
    Ok(ClientConfig { tls, sasl, ..ClientConfig::plaintext(bootstrap) })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRAM: &str = "security.protocol=sasl_plaintext\nsasl.mechanism=SCRAM-SHA-256\n";
    const OAUTH: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n";

    fn interpret_text(text: &str) -> Result<ClientConfig, String> {
        let settings = Properties::parse(text.as_bytes()).unwrap();
        interpret(&settings, &mut Files::default()).map_err(|error| format!("{error:#}"))
    }

    fn authority() -> String {
        rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem()
    }

    #[test]
    fn a_file_for_java_is_read_and_its_debug_has_no_secret() {
        let text = format!(
            "bootstrap.servers=SSL://a:1, b\nacks=all\n{SCRAM}security.protocol=SASL_SSL\n\
             sasl.jaas.config=m required \\\n  username=\"alice\" \\\n  password=\"hunter2\";\n\
             ssl.endpoint.identification.algorithm=\nssl.truststore.certificates={}",
            authority().replace('\n', " \\\n  ")
        );
        assert_eq!(
            format!("{:?}", interpret_text(&text).unwrap()),
            "ClientConfig { bootstrap: [\"a:1\", \"b:9092\"], tls: Some(Tls { authorities: 1, has_identity: false, \
             checks_names: false, .. }), sasl: Some(Sasl { mechanism: \"SCRAM-SHA-256\", user: Some(\"alice\") }), \
             client_id: None }"
        );
        assert!(interpret_text(OAUTH).unwrap().sasl.is_none());
    }

    #[test]
    fn errors_name_the_setting_and_no_secret() {
        let folder = tempfile::tempdir().unwrap();
        let store = |name: &str, content: &[u8]| {
            std::fs::write(folder.path().join(name), content).unwrap();
            format!("security.protocol=SSL\nssl.truststore.location={}\n", folder.path().join(name).display())
        };
        let pkcs12 = odradek_plan::user::key_store::build(None, Some(&authority()), "right").unwrap();
        let login = "sasl.jaas.config=m required password=\"hunter2\";";
        let url = "sasl.oauthbearer.token.endpoint.url";
        for (text, expected) in [
            ("# nothing".to_owned(), "no settings"),
            ("security.protocol=TLS".to_owned(), "security.protocol must be"),
            ("bootstrap.servers=a:b".to_owned(), "bootstrap.servers"),
            ("sasl.username=alice\nsasl.password=hunter2".to_owned(), "librdkafka"),
            (format!("{SCRAM}{login}"), "sasl.jaas.config has no username"),
            (format!("{SCRAM}sasl.mechanism=GSSAPI\n{login}"), "set sasl.mechanism"),
            (format!("{OAUTH}{login}"), url),
            (format!("{OAUTH}{url}=ftp://a:hunter2@b"), "https://"),
            (format!("{OAUTH}{url}=http://a/token"), "clientId"),
            (store("a.jks", b"\xfe\xed\xfe\xed"), "keytool -importkeystore"),
            (store("a.p12", &pkcs12) + "ssl.truststore.password=hunter2", "ssl.truststore.password is wrong"),
            (store("a.txt", b"hunter2"), "neither PEM nor PKCS12"),
            (store("a.pem", authority().as_bytes()) + "ssl.keystore.key=hunter2", "ssl.keystore.certificate.chain"),
            ("security.protocol=SSL\nssl.truststore.location=/no/file".to_owned(), "location: cannot read /no/file"),
        ] {
            let error = interpret_text(&text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn changed_files_are_read_again_unless_they_drop_tls() {
        let folder = tempfile::tempdir().unwrap();
        let (path, ca) = (folder.path().join("client.properties"), folder.path().join("ca.crt"));
        std::fs::write(&path, format!("security.protocol=SSL\nssl.truststore.location={}", ca.display())).unwrap();
        std::fs::write(&ca, authority()).unwrap();
        let mut file = CommandConfig::read(&path).unwrap();
        assert!(file.can_reload() && !file.reload().unwrap());
        std::fs::remove_file(&ca).unwrap();
        assert!(file.reload().is_err() && !file.reload().unwrap());
        std::fs::write(&ca, authority() + &authority()).unwrap();
        assert!(file.reload().unwrap());
        std::fs::write(&path, "bootstrap.servers=a").unwrap();
        assert!(file.reload().is_err());
        assert!(format!("{file:?}").contains("authorities: 2"), "{file:?}");
    }
}
