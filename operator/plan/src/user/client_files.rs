// SPDX-License-Identifier: Apache-2.0
//! The files that a client needs: its settings for Java's clients and for librdkafka, and single values for
//! applications that have settings of their own. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::{User, names};
use odradek_security::sasl::ScramMechanism;

use crate::certificates::Identity;
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::{ClientListener, ClientService, ListenerAuthentication};
use crate::cluster::client_properties::{self, PROPERTIES, line, lines, trust_store};

/// Name of the file with the user's name.
pub const USERNAME: &str = "username";
/// Name of the file with the password.
pub const PASSWORD: &str = "password";
/// Name of the file with the certificates of the authority.
pub const CA: &str = "ca.crt";
/// Name of the file with the user's certificate.
pub const CERTIFICATE: &str = "user.crt";
/// Name of the file with the key of the certificate.
pub const KEY: &str = "user.key";
/// Name of the file with the address of the schema registry.
pub const REGISTRY_URL: &str = "schema-registry-url";
const REGISTRY_CA: &str = "schema-registry-ca.crt";
const REGISTRY_LOGIN: &str = "basic.auth.user.info";
/// Name of the file with the address of the REST proxy.
pub const PROXY_URL: &str = "rest-proxy-url";
const PROXY_CA: &str = "rest-proxy-ca.crt";
const CURL: &str = "curl.conf";
pub(crate) const BOOTSTRAP_SERVERS: &str = "bootstrap-servers";
pub(super) const LIBRDKAFKA: &str = "librdkafka.conf";
pub(crate) const JAAS_CONFIG: &str = "sasl.jaas.config";
/// The files that depend on the type of authentication or on the listener.
pub(super) const OPTIONAL: [&str; 14] = [
    PASSWORD,
    CA,
    CERTIFICATE,
    KEY,
    BOOTSTRAP_SERVERS,
    PROPERTIES,
    LIBRDKAFKA,
    JAAS_CONFIG,
    REGISTRY_URL,
    REGISTRY_CA,
    REGISTRY_LOGIN,
    PROXY_URL,
    PROXY_CA,
    CURL,
];

/// A user, and how it proves its identity.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// Name of the user.
    pub username: &'a str,
    /// How it proves its identity.
    pub proof: Proof<'a>,
}

impl Login<'_> {
    /// `NAME:PASSWORD`, if the service accepts that.
    fn basic_credentials(&self, service: &ClientService) -> Option<String> {
        let Proof::Password(password, _) = self.proof else { return None };
        self.proof.is_accepted(service.authentication).then(|| format!("{}:{password}", self.username))
    }

    fn may_use(&self, service: &ClientService) -> bool {
        service.authentication == ListenerAuthentication::None || self.basic_credentials(service).is_some()
    }
}

/// How a user proves its identity.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// By a password, which [`super::credential::check`] accepts, and which the brokers have for this mechanism.
    Password(&'a str, ScramMechanism),
    /// By a certificate.
    Certificate(&'a Identity),
}

/// Without the password.
impl std::fmt::Debug for Proof<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Password(_, mechanism) => f.debug_tuple("Password").field(mechanism).finish_non_exhaustive(),
            Self::Certificate(identity) => f.debug_tuple("Certificate").field(identity).finish(),
        }
    }
}

impl Proof<'_> {
    /// What the listener accepts, described for an error message.
    pub fn description(&self) -> &'static str {
        match self {
            Self::Password(_, mechanism) => mechanism.name(),
            Self::Certificate(_) => "certificates (type: tls)",
        }
    }

    /// Whether a listener with this authentication accepts it.
    pub(super) fn is_accepted(&self, authentication: ListenerAuthentication) -> bool {
        match (self, authentication) {
            (Self::Password(_, own), ListenerAuthentication::Scram(mechanism)) => mechanism == *own,
            (Self::Password(..), ListenerAuthentication::Plain)
            | (Self::Certificate(_), ListenerAuthentication::Certificate) => true,
            _ => false,
        }
    }
}

/// The listeners from which [`listener`] chooses: all, unless the User names one, as that of an HTTP service does.
pub fn candidates<'a>(user: &User, listeners: &'a [ClientListener]) -> &'a [ClientListener] {
    let Some(name) = user.annotations().get(names::LISTENER_ANNOTATION) else { return listeners };
    listeners.iter().find(|listener| listener.name == *name).map_or(&[], std::slice::from_ref)
}

/// The listener for a user: the first one with SCRAM, or else the first one with PLAIN, which reveals the password to
/// the broker.
pub fn listener<'a>(proof: &Proof<'_>, listeners: &'a [ClientListener]) -> Option<&'a ClientListener> {
    let usable = || listeners.iter().filter(|listener| proof.is_accepted(listener.authentication));
    let mut others = usable().filter(|listener| listener.authentication != ListenerAuthentication::Plain);
    others.next().or_else(|| usable().next())
}

/// Whether the Secret of a User is for this listener, but has other certificates to trust.
pub fn has_other_authority(secret: &Secret, listener: &ClientListener) -> bool {
    let is_same = text_of(secret, BOOTSTRAP_SERVERS).as_ref() == Some(&listener.bootstrap_servers);
    let differs =
        |file, current: Option<&String>| text_of(secret, file).zip(current).is_some_and(|(old, new)| old != *new);
    let of_registry = listener.registry.as_ref().and_then(|registry| registry.ca.as_ref());
    let of_proxy = listener.rest_proxy.as_ref().and_then(|proxy| proxy.ca.as_ref());
    is_same && (differs(CA, listener.ca.as_ref()) || differs(REGISTRY_CA, of_registry) || differs(PROXY_CA, of_proxy))
}

/// Whether the bootstrap address in the Secret differs from the listener's address.
pub fn has_other_address(secret: &Secret, listener: &ClientListener) -> bool {
    text_of(secret, BOOTSTRAP_SERVERS).as_ref() != Some(&listener.bootstrap_servers)
}

/// Whether the Secret has the address, the protocol and the login for one of these listeners. The brokers do not reveal a
/// password, but one that was edited in the Secret differs from the one in the other files.
pub(super) fn fits_listener(secret: &Secret, login: &Login<'_>, listeners: &[ClientListener]) -> bool {
    let present = text_of(secret, LIBRDKAFKA);
    let mut accepting = listeners.iter().filter(|listener| login.proof.is_accepted(listener.authentication));
    accepting.any(|listener| files(login, Some(listener)).get(LIBRDKAFKA) == present.as_ref())
}

/// Whether this password of the Secret differs from the one with which the operator has written the other files.
pub fn is_edited(secret: &Secret, password: &str) -> bool {
    text_of(secret, JAAS_CONFIG).is_some_and(|config| !config.ends_with(&format!(" password=\"{password}\";")))
}

/// The files by name. Without a listener, they have only the name of the user and its proof. `type` and `provider` are
/// those of the Service Binding Specification for Kubernetes.
pub fn files(login: &Login<'_>, listener: Option<&ClientListener>) -> BTreeMap<&'static str, String> {
    let mut files: BTreeMap<&'static str, String> =
        [("type", "kafka".to_owned()), ("provider", "odradek".to_owned()), (USERNAME, login.username.to_owned())]
            .into();
    match &login.proof {
        Proof::Password(password, _) => files.extend([(PASSWORD, (*password).to_owned())]),
        Proof::Certificate(Identity { certificate, key }) => {
            files.extend([(CERTIFICATE, certificate.clone()), (KEY, key.clone())]);
        }
    }
    if let Some(listener) = listener {
        let mut settings = Settings::default();
        settings.set("bootstrap.servers", &listener.bootstrap_servers);
        authenticate(login, listener, &mut settings, &mut files);
        if let Some(ca) = &listener.ca {
            settings.java.extend(trust_store(ca));
            // Programs read this file line by line, so certificates do not fit into it.
            settings.librdkafka.push(("ssl.ca.location", CA.into()));
            files.insert(CA, ca.clone());
        }
        if let Some(proxy) = listener.rest_proxy.as_ref().filter(|proxy| login.may_use(proxy)) {
            add_proxy(login, proxy, &mut files);
        }
        if let Some(registry) = listener.registry.as_ref().filter(|registry| login.may_use(registry)) {
            add_registry(login, registry, &mut settings, &mut files);
        }
        files.extend([
            (BOOTSTRAP_SERVERS, listener.bootstrap_servers.clone()),
            (PROPERTIES, lines(&settings.java)),
            (LIBRDKAFKA, lines(&settings.librdkafka)),
        ]);
    }
    files
}

/// The settings of both kinds of clients, in order.
#[derive(Default)]
struct Settings {
    java: Vec<(&'static str, String)>,
    librdkafka: Vec<(&'static str, String)>,
}

impl Settings {
    /// A setting that both kinds have.
    fn set(&mut self, name: &'static str, value: &str) {
        self.java.push((name, value.to_owned()));
        self.librdkafka.push((name, value.to_owned()));
    }
}

/// librdkafka refuses unknown settings, so its serializers get single files.
fn add_registry(
    login: &Login<'_>,
    registry: &ClientService,
    settings: &mut Settings,
    files: &mut BTreeMap<&'static str, String>,
) {
    files.extend(login.basic_credentials(registry).map(|credentials| (REGISTRY_LOGIN, credentials)));
    settings.java.extend(client_properties::registry(registry));
    files.insert(REGISTRY_URL, registry.url.clone());
    files.extend(registry.ca.clone().map(|ca| (REGISTRY_CA, ca)));
}

/// `curl --config` keeps the password out of the command line. A password has no character that needs an escape within quotes.
fn add_proxy(login: &Login<'_>, proxy: &ClientService, files: &mut BTreeMap<&'static str, String>) {
    let mut options = Vec::new();
    options.extend(login.basic_credentials(proxy).map(|credentials| ("user", format!("\"{credentials}\""))));
    if let Some(ca) = &proxy.ca {
        options.push(("cacert", PROXY_CA.to_owned()));
        files.insert(PROXY_CA, ca.clone());
    }
    files.insert(CURL, format!("# For curl --config, in the folder of this file.\n{}", lines(&options)));
    files.insert(PROXY_URL, proxy.url.clone());
}

fn authenticate(
    login: &Login<'_>,
    listener: &ClientListener,
    settings: &mut Settings,
    files: &mut BTreeMap<&'static str, String>,
) {
    match &login.proof {
        Proof::Certificate(Identity { certificate, key }) => {
            settings.set("security.protocol", "SSL");
            settings.java.extend([
                ("ssl.keystore.type", "PEM".into()),
                ("ssl.keystore.certificate.chain", line(certificate)),
                ("ssl.keystore.key", line(key)),
            ]);
            settings
                .librdkafka
                .extend([("ssl.certificate.location", CERTIFICATE.into()), ("ssl.key.location", KEY.into())]);
        }
        Proof::Password(password, mechanism) => {
            let is_plain = listener.authentication == ListenerAuthentication::Plain;
            let (mechanism, module) = if is_plain {
                ("PLAIN", "plain.PlainLoginModule")
            } else {
                (mechanism.name(), "scram.ScramLoginModule")
            };
            let jaas_config = format!(
                "org.apache.kafka.common.security.{module} required username=\"{}\" password=\"{password}\";",
                login.username
            );
            settings.set("security.protocol", listener.security_protocol());
            settings.set("sasl.mechanism", mechanism);
            settings.java.push(("sasl.jaas.config", jaas_config.clone()));
            settings
                .librdkafka
                .extend([("sasl.username", login.username.to_owned()), ("sasl.password", (*password).to_owned())]);
            files.insert(JAAS_CONFIG, jaas_config);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROOF: Proof<'_> = Proof::Password("secret", ScramMechanism::Sha512);
    const SHOP: Login<'_> = Login { username: "shop", proof: PROOF };

    fn with(port: u16, authentication: ListenerAuthentication) -> ClientListener {
        let bootstrap_servers = format!("events-bootstrap.kafka.svc:{port}");
        ClientListener {
            name: format!("l{port}"),
            bootstrap_servers,
            authentication,
            tls: true,
            registry: None,
            rest_proxy: None,
            ca: Some("-----A-----\nB\n-----C-----\n".into()),
        }
    }

    #[test]
    fn a_user_gets_the_first_listener_that_knows_its_password() {
        use ListenerAuthentication::{None as Open, Plain, Scram};
        let all = [
            with(1, Open),
            with(2, Plain),
            with(3, Scram(ScramMechanism::Sha256)),
            with(4, Scram(ScramMechanism::Sha512)),
            with(5, Scram(ScramMechanism::Sha512)),
        ];
        assert_eq!(listener(&PROOF, &all), Some(&all[3]));
        assert_eq!(listener(&PROOF, &all[..3]), Some(&all[1]));
        assert_eq!(listener(&PROOF, &all[..1]), None);
    }

    #[test]
    fn the_files_have_all_settings_of_a_client() {
        let listener = with(9094, ListenerAuthentication::Scram(ScramMechanism::Sha512));
        let files = files(&SHOP, Some(&listener));
        let names: Vec<&str> = files.keys().copied().collect();
        assert_eq!(
            names,
            [
                "bootstrap-servers",
                "ca.crt",
                "client.properties",
                "librdkafka.conf",
                "password",
                "provider",
                "sasl.jaas.config",
                "type",
                "username"
            ]
        );
        let login =
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"shop\" password=\"secret\";";
        assert_eq!(files["sasl.jaas.config"], login);
        assert_eq!(
            files["client.properties"],
            format!(
                "bootstrap.servers=events-bootstrap.kafka.svc:9094\nsecurity.protocol=SASL_SSL\n\
                 sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={login}\nssl.truststore.type=PEM\n\
                 ssl.truststore.certificates=-----A-----\\nB\\n-----C-----\n"
            )
        );
        assert_eq!(
            files["librdkafka.conf"],
            "bootstrap.servers=events-bootstrap.kafka.svc:9094\nsecurity.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.username=shop\nsasl.password=secret\nssl.ca.location=ca.crt\n"
        );
    }

    #[test]
    fn without_a_listener_there_are_only_user_and_password() {
        let names: Vec<&str> = files(&SHOP, None).into_keys().collect();
        assert_eq!(names, ["password", "provider", "type", "username"]);
    }

    #[test]
    fn without_tls_no_certificates_are_needed() {
        let open = ClientListener { tls: false, ca: None, ..with(9094, ListenerAuthentication::Plain) };
        let files = files(&SHOP, Some(&open));
        assert!(!files.contains_key("ca.crt") && !files["client.properties"].contains("truststore"));
        assert!(files["client.properties"].contains("plain.PlainLoginModule"), "{files:?}");
        assert!(files["librdkafka.conf"].contains("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"));
    }

    #[test]
    fn a_user_with_a_certificate_gets_a_listener_that_asks_for_it() {
        let identity = Identity { certificate: "-A-\nB\n".into(), key: "-K-\nL\n".into() };
        let proof = Proof::Certificate(&identity);
        let all = [
            with(1, ListenerAuthentication::Scram(ScramMechanism::Sha512)),
            with(2, ListenerAuthentication::Certificate),
        ];
        let listener = listener(&proof, &all);
        assert_eq!(listener, Some(&all[1]));
        let files = files(&Login { username: "CN=shop", proof }, listener);
        assert!(!files.contains_key("password") && !files.contains_key("sasl.jaas.config"));
        assert_eq!((files["user.crt"].as_str(), files["user.key"].as_str()), ("-A-\nB\n", "-K-\nL\n"));
        assert_eq!(
            files["client.properties"],
            "bootstrap.servers=events-bootstrap.kafka.svc:2\nsecurity.protocol=SSL\nssl.keystore.type=PEM\n\
             ssl.keystore.certificate.chain=-A-\\nB\nssl.keystore.key=-K-\\nL\nssl.truststore.type=PEM\n\
             ssl.truststore.certificates=-----A-----\\nB\\n-----C-----\n"
        );
        assert_eq!(
            files["librdkafka.conf"],
            "bootstrap.servers=events-bootstrap.kafka.svc:2\nsecurity.protocol=SSL\nssl.certificate.location=user.crt\n\
             ssl.key.location=user.key\nssl.ca.location=ca.crt\n"
        );
    }
}
