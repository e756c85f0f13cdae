// SPDX-License-Identifier: Apache-2.0
//! The configuration of a broker's listeners: addresses, certificates, and how clients authenticate. Rejects
//! combinations that would send passwords in clear text or verify nothing.
use std::net::SocketAddr;
use std::path::PathBuf;

use odradek_net::authorities::SYSTEM_AUTHORITIES;
use odradek_net::tls::ClientAuth;
use odradek_net::token_keys::{KeyLocation, Uri};
use odradek_peers::PRIVATE_LISTENER;
use odradek_security::principal_mapping::PrincipalMapping;
use odradek_security::sasl::{IdentityClaims, PrefixedClaim, SaslMechanism, TokenSettings};
use serde::Deserialize;

use super::{ConfigError, address, host_and_port, invalid};

/// Where the kubelet mounts a pod's own token and the authority of the API server.
const POD_CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// One Kafka listener.
#[derive(Debug, Clone, Default)]
pub struct ListenerConfig {
    /// Unique name.
    pub name: String,
    /// Addresses to bind; port 0 selects a free port.
    pub bind: Vec<SocketAddr>,
    /// Host and port in `advertised.listeners`; `None` for the first bound address.
    pub advertised: Option<(String, u16)>,
    /// Certificates, if connections are encrypted.
    pub tls: Option<TlsConfig>,
    /// Mechanisms, if clients authenticate themselves by SASL.
    pub sasl: Option<SaslConfig>,
}

/// The certificates of a listener: files in PEM format. They are read again when they change.
#[derive(Debug, Clone)]
pub struct TlsConfig {
    /// The broker's certificate, followed by the intermediate ones.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authorities that sign the certificates of clients.
    pub client_ca: Option<PathBuf>,
    /// Whether clients need a certificate.
    pub client_auth: ClientAuth,
    /// Finds the user's name in the certificate of a client (`ssl.principal.mapping.rules`).
    pub principal_mapping: PrincipalMapping,
    /// The public keys of the operator, which may do everything. Only for the private listener.
    pub operator_keys: Option<PathBuf>,
    /// Whether brokers also connect in clear text. Only for the private listener, while a cluster changes to TLS.
    pub allows_plaintext: bool,
}

/// How clients authenticate themselves by SASL.
#[derive(Debug, Clone)]
pub struct SaslConfig {
    /// The accepted mechanisms.
    pub mechanisms: Vec<SaslMechanism>,
    /// How tokens of OAUTHBEARER are verified.
    pub tokens: Option<TokenConfig>,
}

/// How tokens of an OAuth provider are verified.
#[derive(Debug, Clone)]
pub struct TokenConfig {
    /// Where the provider's keys (JWKS) are.
    pub keys: TokenKeySource,
    /// Which tokens are accepted.
    pub settings: TokenSettings,
}

/// Where the keys of an OAuth provider are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenKeySource {
    /// In a file. It is read again when it changes.
    File(PathBuf),
    /// At a URL, from which they are fetched again and again.
    Url {
        /// How the URL is found.
        location: KeyLocation,
        /// File with the authorities that sign the certificate of its host.
        authorities: PathBuf,
    },
}

impl ListenerConfig {
    /// Kafka's number of the security protocol: PLAINTEXT 0, SSL 1, SASL_PLAINTEXT 2, SASL_SSL 3.
    pub fn security_protocol(&self) -> i16 {
        match (&self.sasl, &self.tls) {
            (None, None) => 0,
            (None, Some(_)) => 1,
            (Some(_), None) => 2,
            (Some(_), Some(_)) => 3,
        }
    }

    /// Whether its clients are pods that log in as their ServiceAccounts.
    pub fn is_for_service_accounts(&self) -> bool {
        self.sasl
            .as_ref()
            .and_then(|sasl| sasl.tokens.as_ref())
            .is_some_and(|tokens| tokens.settings.is_for_service_accounts)
    }

    /// Whether clients have to prove their identity.
    pub fn requires_authentication(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct FileListener {
    name: String,
    bind: String,
    advertised: Option<String>,
    tls: Option<FileTls>,
    sasl: Option<FileSasl>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileTls {
    certificate: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    #[serde(default)]
    client_auth: FileClientAuth,
    principal_mapping_rules: Option<String>,
    operator_keys: Option<PathBuf>,
    #[serde(default)]
    allow_plaintext: bool,
}

#[derive(Debug, Default, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum FileClientAuth {
    #[default]
    None,
    Requested,
    Required,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileSasl {
    mechanisms: Vec<String>,
    #[serde(default)]
    allow_plain_without_tls: bool,
    oauth_bearer: Option<FileOAuthBearer>,
    service_accounts: Option<FileServiceAccounts>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileServiceAccounts {
    audience: String,
    api_server: Option<String>,
    credentials_directory: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileOAuthBearer {
    keys: Option<String>,
    keys_ca: Option<PathBuf>,
    issuer: String,
    audience: Vec<String>,
    clock_skew_seconds: Option<u32>,
    #[serde(alias = "subjectClaim")]
    user_name_claim: Option<String>,
    user_name_prefix: Option<String>,
    fallback_user_name_claim: Option<String>,
    fallback_user_name_prefix: Option<String>,
    groups_claim: Option<String>,
    groups_prefix: Option<String>,
}

/// Checks the listeners of the file.
pub(super) fn listeners(file: Vec<FileListener>) -> Result<Vec<ListenerConfig>, ConfigError> {
    if file.is_empty() || file.len() > 16 {
        return Err(invalid("listeners", format!("{} listeners; 1 to 16 are allowed", file.len())));
    }
    let mut listeners: Vec<ListenerConfig> = Vec::new();
    for (i, listener) in file.into_iter().enumerate() {
        let key = |part: &str| format!("listeners[{i}].{part}");
        if listener.name.is_empty() || listeners.iter().any(|l| l.name == listener.name) {
            return Err(invalid(&key("name"), format!("{:?} is empty or a duplicate", listener.name)));
        }
        let bind = address(&key("bind"), &listener.bind)?;
        let advertised = match &listener.advertised {
            Some(text) => {
                let (host, port) = host_and_port(&key("advertised"), text)?;
                let host = with_variables(&host, &|name| std::env::var(name).ok());
                Some((host.map_err(|problem| invalid(&key("advertised"), problem))?, port))
            }
            None if bind.ip().is_unspecified() => {
                let problem = format!("required, since clients cannot connect to {}", bind.ip());
                return Err(invalid(&key("advertised"), problem));
            }
            None => None,
        };
        let has_mapping_rules = listener.tls.as_ref().is_some_and(|tls| tls.principal_mapping_rules.is_some());
        let tls = listener.tls.map(|tls| tls.check(&key("tls"))).transpose()?;
        let sasl = listener.sasl.map(|sasl| sasl.check(&key("sasl"), tls.as_ref())).transpose()?;
        let is_private = listener.name == PRIVATE_LISTENER;
        if is_private && sasl.is_some() {
            let problem = "brokers authenticate each other by the cluster secret; remove it".to_owned();
            return Err(invalid(&key("sasl"), problem));
        }
        let problem = match &tls {
            Some(tls) if is_private && tls.client_auth != ClientAuth::Required => {
                "brokers need certificates of each other; set clientCa and clientAuth: required"
            }
            Some(_) if is_private && has_mapping_rules => {
                "the names in certificates have no effect here; remove principalMappingRules"
            }
            Some(tls) if !is_private && tls.allows_plaintext => "allowPlaintext is only for the listener PRIVATE",
            Some(tls) if !is_private && tls.operator_keys.is_some() => "operatorKeys is only for the listener PRIVATE",
            _ => "",
        };
        if !problem.is_empty() {
            return Err(invalid(&key("tls"), problem.to_owned()));
        }
        listeners.push(ListenerConfig { name: listener.name, bind: vec![bind], advertised, tls, sasl });
    }
    Ok(listeners)
}

/// Replaces each `${NAME}` by the environment variable. So a pod can advertise the address of its node.
fn with_variables(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let Some((before, rest)) = text.split_once("${") else { return Ok(text.to_owned()) };
    let (name, after) = rest.split_once('}').ok_or_else(|| format!("{text:?} has no }} after ${{"))?;
    let value = variable(name).filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| format!("the environment variable {name:?} is not set"))?;
    Ok(format!("{before}{value}{}", with_variables(after, variable)?))
}

impl FileTls {
    fn check(self, key: &str) -> Result<TlsConfig, ConfigError> {
        let Self {
            certificate,
            key: private_key,
            client_ca,
            client_auth,
            principal_mapping_rules,
            operator_keys,
            allow_plaintext: allows_plaintext,
        } = self;
        let principal_mapping = match &principal_mapping_rules {
            None => PrincipalMapping::default(),
            Some(rules) => PrincipalMapping::parse(rules)
                .map_err(|error| invalid(&format!("{key}.principalMappingRules"), error.to_string()))?,
        };
        let client_auth = match client_auth {
            FileClientAuth::None => ClientAuth::None,
            FileClientAuth::Requested => ClientAuth::Requested,
            FileClientAuth::Required => ClientAuth::Required,
        };
        let problem = match (client_auth, &client_ca) {
            (ClientAuth::None, Some(_)) => "clientCa has no effect unless clientAuth is requested or required",
            (ClientAuth::Requested | ClientAuth::Required, None) => {
                "clientAuth needs clientCa, a file with authorities"
            }
            _ => {
                return Ok(TlsConfig {
                    certificate,
                    key: private_key,
                    client_ca,
                    client_auth,
                    principal_mapping,
                    operator_keys,
                    allows_plaintext,
                });
            }
        };
        Err(invalid(key, problem.to_owned()))
    }
}

impl FileSasl {
    fn check(self, key: &str, tls: Option<&TlsConfig>) -> Result<SaslConfig, ConfigError> {
        let known = || SaslMechanism::ALL.map(SaslMechanism::name).join(", ");
        let mechanisms: Result<Vec<_>, _> = self
            .mechanisms
            .iter()
            .map(|name| SaslMechanism::from_name(name).ok_or_else(|| format!("{name:?} is unknown; use {}", known())))
            .collect();
        let mechanisms = mechanisms.map_err(|problem| invalid(&format!("{key}.mechanisms"), problem))?;
        let problem = if mechanisms.is_empty() {
            format!("at least one is required: {}", known())
        } else if tls.is_none() && mechanisms.contains(&SaslMechanism::Plain) && !self.allow_plain_without_tls {
            "PLAIN sends passwords in clear text; configure tls, or set allowPlainWithoutTls: true".to_owned()
        } else if tls.is_some_and(|tls| tls.client_auth != ClientAuth::None) {
            "clients are known by their SASL user; remove tls.clientAuth, or sasl".to_owned()
        } else if let Some(accounts) = self.service_accounts {
            if mechanisms == [SaslMechanism::OAuthBearer] && self.oauth_bearer.is_none() && tls.is_some() {
                let tokens = accounts.check(&format!("{key}.serviceAccounts"))?;
                return Ok(SaslConfig { mechanisms, tokens: Some(tokens) });
            }
            "serviceAccounts needs tls and the only mechanism OAUTHBEARER, without the key oauthBearer".to_owned()
        } else if mechanisms.contains(&SaslMechanism::OAuthBearer) != self.oauth_bearer.is_some() {
            "the mechanism OAUTHBEARER and the key oauthBearer need each other".to_owned()
        } else {
            let tokens = self.oauth_bearer.map(|tokens| tokens.check(&format!("{key}.oauthBearer"))).transpose()?;
            return Ok(SaslConfig { mechanisms, tokens });
        };
        Err(invalid(&format!("{key}.mechanisms"), problem))
    }
}

impl FileServiceAccounts {
    fn check(self, key: &str) -> Result<TokenConfig, ConfigError> {
        let from_environment = || {
            let variable = |name| std::env::var(name).ok();
            let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
            Some(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
        };
        let url =
            self.api_server.or_else(from_environment).unwrap_or_else(|| "https://kubernetes.default.svc".to_owned());
        if !url.starts_with("https://") || url.parse::<Uri>().is_err() {
            return Err(invalid(&format!("{key}.apiServer"), "must be a URL that begins with https://".to_owned()));
        } else if self.audience.is_empty() {
            return Err(invalid(&format!("{key}.audience"), "must not be empty".to_owned()));
        }
        let directory = self.credentials_directory.unwrap_or_else(|| POD_CREDENTIALS.into());
        let location =
            KeyLocation::ApiServer { url: url.trim_end_matches('/').to_owned(), token: directory.join("token") };
        let settings = TokenSettings {
            expected_audience: vec![self.audience],
            is_for_service_accounts: true,
            ..TokenSettings::default()
        };
        Ok(TokenConfig { keys: TokenKeySource::Url { location, authorities: directory.join("ca.crt") }, settings })
    }
}

impl FileOAuthBearer {
    fn key_source(&self, key: &str) -> Result<TokenKeySource, ConfigError> {
        let is_url = |text: &str| text.starts_with("http://") || text.starts_with("https://");
        let location = match self.keys.as_deref() {
            Some(url) if is_url(url) => {
                KeyLocation::KeySet(url.parse().map_err(|error| invalid(&format!("{key}.keys"), format!("{error}")))?)
            }
            Some(_) if self.keys_ca.is_some() => {
                return Err(invalid(&format!("{key}.keysCa"), "has no effect unless keys is a URL".to_owned()));
            }
            Some(path) => return Ok(TokenKeySource::File(path.into())),
            None if is_url(&self.issuer) => KeyLocation::Issuer(self.issuer.clone()),
            None => return Err(invalid(&format!("{key}.keys"), "required unless the issuer is a URL".to_owned())),
        };
        Ok(TokenKeySource::Url {
            location,
            authorities: self.keys_ca.clone().unwrap_or_else(|| SYSTEM_AUTHORITIES.into()),
        })
    }

    fn check(self, key: &str) -> Result<TokenConfig, ConfigError> {
        let keys = self.key_source(key)?;
        let claim = |name: &str, path: Option<String>, prefix: Option<String>| match (path, prefix) {
            (None, None) => Ok(None),
            (None, Some(_)) => {
                Err(invalid(&format!("{key}.{name}Prefix"), format!("has no effect without {name}Claim")))
            }
            (Some(path), prefix) => match path.parse() {
                Ok(path) => Ok(Some(PrefixedClaim { path, prefix: prefix.unwrap_or_default() })),
                Err(error) => Err(invalid(&format!("{key}.{name}Claim"), format!("{error}"))),
            },
        };
        let defaults = TokenSettings::default();
        let user_name = self.user_name_claim.unwrap_or_else(|| defaults.identity.user_name.path.to_string());
        let identity = IdentityClaims {
            user_name: claim("userName", Some(user_name), self.user_name_prefix)?
                .unwrap_or(defaults.identity.user_name),
            fallback_user_name: claim(
                "fallbackUserName",
                self.fallback_user_name_claim,
                self.fallback_user_name_prefix,
            )?,
            groups: claim("groups", self.groups_claim, self.groups_prefix)?,
        };
        let settings = TokenSettings {
            expected_issuer: Some(self.issuer),
            expected_audience: self.audience,
            clock_skew_seconds: self.clock_skew_seconds.unwrap_or(defaults.clock_skew_seconds),
            identity,
            ..TokenSettings::default()
        };
        Ok(TokenConfig { keys, settings })
    }
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;

    fn parse(security: &str) -> Result<ListenerConfig, String> {
        let yaml = format!(
            "{{clusterId: c, brokerId: 0, dataFolder: /d, listeners: [{{name: a, bind: '127.0.0.1:9092', {security}}}]}}"
        );
        Config::parse(&yaml).map(|mut config| config.listeners.remove(0)).map_err(|error| error.to_string())
    }

    #[test]
    fn tls_and_sasl_determine_the_security_protocol() {
        let protocol = |security| parse(security).unwrap().security_protocol();
        let tls = "tls: {certificate: /c, key: /k}";
        assert_eq!(protocol(""), 0);
        assert_eq!(protocol(tls), 1);
        assert_eq!(protocol("sasl: {mechanisms: [SCRAM-SHA-256]}"), 2);
        let both = format!("{tls}, sasl: {{mechanisms: [PLAIN, SCRAM-SHA-512]}}");
        assert_eq!(protocol(&both), 3);
        let mutual = parse("tls: {certificate: /c, key: /k, clientCa: /a, clientAuth: requested}").unwrap();
        assert_eq!(mutual.tls.unwrap().client_auth, ClientAuth::Requested);
        assert_eq!(protocol("sasl: {mechanisms: [PLAIN], allowPlainWithoutTls: true}"), 2);
    }

    #[test]
    fn insecure_and_contradicting_settings_are_refused() {
        for (security, word) in [
            ("tls: {certificate: /c}", "key"),
            ("tls: {certificate: /c, key: /k, clientCa: /a}", "no effect"),
            ("tls: {certificate: /c, key: /k, clientAuth: required}", "clientCa"),
            ("tls: {certificate: /c, key: /k, clientAuth: maybe}", "maybe"),
            ("tls: {certificate: /c, key: /k, allowPlaintext: true}", "PRIVATE"),
            ("tls: {certificate: /c, key: /k, operatorKeys: /o}", "PRIVATE"),
            ("sasl: {mechanisms: []}", "at least one"),
            ("sasl: {mechanisms: [GSSAPI]}", "GSSAPI"),
            ("sasl: {mechanisms: [PLAIN]}", "clear text"),
            ("sasl: {mechanisms: [OAUTHBEARER]}", "oauthBearer"),
            (
                "sasl: {mechanisms: [OAUTHBEARER], oauthBearer: {issuer: i, audience: [a]}}",
                "unless the issuer is a URL",
            ),
            (
                "sasl: {mechanisms: [OAUTHBEARER], oauthBearer: {issuer: 'http://i', audience: [a], groupsClaim: $.a}}",
                "groupsClaim",
            ),
            (
                "sasl: {mechanisms: [OAUTHBEARER], oauthBearer: {issuer: 'http://i', audience: [a], groupsPrefix: a}}",
                "no effect",
            ),
            ("sasl: {mechanisms: [OAUTHBEARER], serviceAccounts: {audience: a}}", "needs tls"),
            (
                "tls: {certificate: /c, key: /k}, sasl: {mechanisms: [OAUTHBEARER], serviceAccounts: {audience: a}}",
                "authorizer",
            ),
            ("tls: {certificate: /c, key: /k, principalMappingRules: 'RULE:x'}", "principalMappingRules"),
            (
                "tls: {certificate: /c, key: /k, clientCa: /a, clientAuth: required}, sasl: {mechanisms: [PLAIN]}",
                "SASL user",
            ),
        ] {
            let error = parse(security).unwrap_err();
            assert!(error.contains(word), "{security}: {error}");
        }
    }

    #[test]
    fn the_keys_of_an_oauth_provider_are_in_a_file_or_at_a_url() {
        let keys = |keys: &str| {
            let tokens = format!("oauthBearer: {{issuer: i, audience: [a], keys: {keys}}}");
            parse(&format!("sasl: {{mechanisms: [OAUTHBEARER], {tokens}}}"))
                .map(|l| l.sasl.unwrap().tokens.unwrap().keys)
        };
        assert_eq!(keys("/k").unwrap(), TokenKeySource::File("/k".into()));
        let url = |authorities: &str| TokenKeySource::Url {
            location: KeyLocation::KeySet("https://login.example.com/keys?a=b".parse().unwrap()),
            authorities: authorities.into(),
        };
        assert_eq!(keys("'https://login.example.com/keys?a=b'").unwrap(), url(SYSTEM_AUTHORITIES));
        assert_eq!(keys("'https://login.example.com/keys?a=b', keysCa: /c").unwrap(), url("/c"));
        assert!(keys("'https://'").unwrap_err().contains("oauthBearer.keys"));
        assert!(keys("/k, keysCa: /c").unwrap_err().contains("keysCa"));
    }

    #[test]
    fn the_advertised_host_may_be_an_environment_variable() {
        let resolve = |text| with_variables(text, &|name| (name == "NODE_IP").then(|| "2001:db8::7".to_owned()));
        assert_eq!(resolve("c-0.ns.svc").unwrap(), "c-0.ns.svc");
        assert_eq!(resolve("${NODE_IP}").unwrap(), "2001:db8::7");
        assert_eq!(resolve("a.${NODE_IP}.b").unwrap(), "a.2001:db8::7.b");
        assert!(resolve("${NODE_IP").is_err());
        let error = parse("advertised: '${ODRADEK_NO_SUCH_VARIABLE}:31092'").unwrap_err();
        assert!(error.contains("listeners[0].advertised") && error.contains("ODRADEK_NO_SUCH_VARIABLE"), "{error}");
    }

    #[test]
    fn brokers_need_certificates_of_each_other() {
        let parse = |security: &str| {
            let listener = format!("{{name: PRIVATE, bind: '127.0.0.1:1', {security}}}");
            let yaml = format!("{{clusterId: c, brokerId: 0, dataFolder: /d, listeners: [{listener}]}}");
            Config::parse(&yaml).map(|mut config| config.listeners.remove(0)).map_err(|error| error.to_string())
        };
        let files = "certificate: /c, key: /k, clientCa: /a, clientAuth";
        let tls = parse(&format!("tls: {{{files}: required, allowPlaintext: true, operatorKeys: /o}}"));
        let tls = tls.unwrap().tls.unwrap();
        assert_eq!((tls.allows_plaintext, tls.operator_keys), (true, Some("/o".into())));
        assert!(!parse(&format!("tls: {{{files}: required}}")).unwrap().tls.unwrap().allows_plaintext);
        for (security, word) in [
            ("tls: {certificate: /c, key: /k}", "clientAuth: required"),
            (&*format!("tls: {{{files}: requested}}"), "clientAuth: required"),
            (&*format!("tls: {{{files}: required, principalMappingRules: DEFAULT}}"), "principalMappingRules"),
            ("sasl: {mechanisms: [SCRAM-SHA-256]}", "cluster secret"),
        ] {
            let error = parse(security).unwrap_err();
            assert!(error.contains(word), "{security}: {error}");
        }
    }
}
