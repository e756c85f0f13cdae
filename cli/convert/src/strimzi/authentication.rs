// SPDX-License-Identifier: Apache-2.0
//! Converts the authentication of a listener. If an option restricts which clients may connect and cannot be converted,
//! the authentication is not converted at all.

use odradek_crds::Kind;
use serde_json::{Map, Value, json};

use super::claims;
use super::context::Context;
use super::field::Field;
use crate::{Severity, names, schema};

/// Audience of a listener that checked none. Odradek needs one, and no token has this.
const PLACEHOLDER_AUDIENCE: &str = "replace-with-the-audience-of-your-tokens";
/// In place of a URL of keys that cannot be printed. No host has this domain (RFC 2606).
const PLACEHOLDER_URI: &str = "https://replace-with-the-url-of-your-keys.invalid";
/// The entry that the brokers read in the Secret of `caSecret`.
const CA_KEY: &str = "ca.crt";
/// The finding for trusted certificates that are not converted.
const SET_CA_SECRET: &str = "not converted, so the brokers trust only public CAs for the provider; put the certificates \
    into the entry ca.crt of one Secret, and name it in oauth.caSecret";
/// Fields for names that need another field, as Strimzi's options do.
const NEEDED_FIELDS: [(&str, &str); 3] = [
    ("userNamePrefix", "userNameClaim"),
    ("fallbackUserNameClaim", "userNameClaim"),
    ("fallbackUserNamePrefix", "fallbackUserNameClaim"),
];

/// What happens to an option of Strimzi's OAuth library.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    KeysUri,
    Issuer,
    ChecksAudience,
    ClientId,
    /// It becomes this field of `oauth`, which is a claim with the user's name.
    NameClaim(&'static str),
    /// It becomes this field of `oauth`, which is a prefix of the user's name.
    NamePrefix(&'static str),
    GroupsClaim,
    GroupsDelimiter,
    /// It names the CAs of the provider in a form that cannot be converted.
    TrustStore,
    /// It has no influence on which clients get in, or with which name.
    Tuning,
    /// Without it, clients may be refused or have another name.
    Lost,
}

/// The options as fields of the type `oauth`, and in a JAAS configuration without `oauth.`. Any other option may restrict
/// which tokens are accepted, or keep their users apart from others.
const OPTIONS: [(Effect, &str, &str); 13] = [
    (Effect::KeysUri, "jwksEndpointUri", "jwks.endpoint.uri"),
    (Effect::Issuer, "validIssuerUri", "valid.issuer.uri"),
    (Effect::ChecksAudience, "checkAudience", "check.audience"),
    (Effect::ClientId, "clientId", "client.id"),
    (Effect::NameClaim("userNameClaim"), "userNameClaim", "username.claim"),
    (Effect::NamePrefix("userNamePrefix"), "userNamePrefix", "username.prefix"),
    (Effect::NameClaim("fallbackUserNameClaim"), "fallbackUserNameClaim", "fallback.username.claim"),
    (Effect::NamePrefix("fallbackUserNamePrefix"), "fallbackUserNamePrefix", "fallback.username.prefix"),
    (Effect::GroupsClaim, "groupsClaim", "groups.claim"),
    (Effect::GroupsDelimiter, "groupsClaimDelimiter", "groups.claim.delimiter"),
    (Effect::TrustStore, "tlsTrustedCertificates", "ssl.truststore.location ssl.truststore.certificates"),
    (
        Effect::Tuning,
        "connectTimeoutSeconds readTimeoutSeconds httpRetries httpRetryPauseMs enableMetrics enableECDSA failFast \
         includeAcceptHeader jwksExpirySeconds jwksRefreshSeconds jwksMinRefreshPauseSeconds",
        "connect.timeout.seconds read.timeout.seconds http.retries http.retry.pause.millis enable.metrics fail.fast \
         include.accept.header jwks.expiry.seconds jwks.refresh.seconds jwks.refresh.min.pause.seconds config.id \
         unsecuredLoginStringClaim_sub ssl.truststore.type ssl.truststore.password",
    ),
    (
        Effect::Lost,
        "disableTlsHostnameVerification maxSecondsWithoutReauthentication enablePlain tokenEndpointUri clientSecret \
         clientAudience clientScope jwksIgnoreKeyUse checkIssuer checkAccessTokenType serverBearerTokenLocation \
         userInfoEndpointUri",
        "ssl.endpoint.identification.algorithm token.endpoint.uri client.secret jwks.ignore.key.use check.issuer \
         check.access.token.type server.bearer.token.location userinfo.endpoint.uri",
    ),
];

/// The classes that check tokens with the options that are converted.
const STRIMZI_HANDLER: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
const KAFKA_HANDLER: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";

/// The provider of tokens, as far as it is known.
#[derive(Default)]
struct Provider {
    keys_uri: Option<String>,
    issuer: Option<String>,
    audience: Vec<String>,
    checks_audience: bool,
    client_id: Option<String>,
    /// The fields of `oauth` for claims and their prefixes.
    claims: Map<String, Value>,
    /// The Secret beside the `Kafka` that contains the provider's CAs.
    ca_secret: Option<String>,
    /// Whether a check of tokens is lost.
    lacks_check: bool,
}

/// The authentication of a listener; null if it has none. `None` after a finding if it cannot be converted.
pub(super) fn convert(context: &Context<'_>, given: &Field<'_>, tls: bool) -> Option<Value> {
    if !given.exists() {
        return Some(Value::Null);
    }
    match given.get("type").text() {
        Some("tls") if !tls => {
            given.refuse("needs tls: true; correct it");
            None
        }
        Some(type_ @ ("tls" | "scram-sha-512")) => given.whole(|_| json!({"type": type_})),
        Some("oauth") => oauth(context, given, from_fields(given)),
        Some("custom") if is_oauth(given) => oauth(context, given, from_settings(given)),
        _ => {
            given.refuse(
                "Odradek has tls, scram-sha-512, scram-sha-256, plain and oauth, and runs no plugins; choose one",
            );
            None
        }
    }
}

fn is_oauth(custom: &Field<'_>) -> bool {
    let mechanisms = custom.get("listenerConfig").get("sasl.enabled.mechanisms").text().unwrap_or_default();
    custom.get("sasl").flag() == Some(true) && mechanisms.trim().eq_ignore_ascii_case("OAUTHBEARER")
}

/// Reads the type `oauth` of v1beta2.
fn from_fields(given: &Field<'_>) -> Provider {
    let mut provider = Provider::default();
    for (name, field) in given.entries() {
        let value =
            field.peek().as_str().map(str::to_owned).or_else(|| field.peek().as_bool().map(|flag| flag.to_string()));
        // The defaults of the last two.
        if name == "type" || ["enableOauthBearer", "accessTokenIsJwt"].contains(&name) && field.peek() == true {
            field.accept();
            continue;
        }
        if let Some(secret) = ca_secret(field.peek()).filter(|_| name == "tlsTrustedCertificates") {
            field.accept();
            provider.ca_secret = Some(secret.to_owned());
            continue;
        }
        let effect = OPTIONS.iter().find(|(_, names, _)| names.split_whitespace().any(|known| known == name));
        provider.apply(effect.map(|(effect, ..)| *effect), value, &field, "");
    }
    provider
}

/// The name of the Secret if these trusted certificates are exactly its entry `ca.crt`.
fn ca_secret(certificates: &Value) -> Option<&str> {
    let name = certificates[0]["secretName"].as_str().filter(|name| names::is_name(name))?;
    let is_only = |key: &&str| *certificates == json!([{"secretName": name, *key: CA_KEY}]);
    ["certificate", "pattern"].iter().any(is_only).then_some(name)
}

/// Reads the type `custom`, with the library of Strimzi or Kafka.
fn from_settings(given: &Field<'_>) -> Provider {
    let mut provider = Provider::default();
    let settings = given.get("listenerConfig");
    let handler = settings.get("oauthbearer.sasl.server.callback.handler.class");
    match handler.text() {
        Some(STRIMZI_HANDLER) => {}
        Some(KAFKA_HANDLER) => {
            let setting = |name: &str| {
                let fields =
                    ["oauthbearer.", ""].map(|prefix| settings.get(&format!("{prefix}sasl.oauthbearer.{name}")));
                fields.iter().find_map(Field::text)
            };
            provider.keys_uri = setting("jwks.endpoint.url").map(str::to_owned);
            provider.issuer = setting("expected.issuer").map(str::to_owned);
            let audience = setting("expected.audience").unwrap_or_default().split(',').map(str::trim);
            provider.audience = audience.filter(|one| !one.is_empty()).map(str::to_owned).collect();
            // Kafka reads one claim of this name, and knows no paths.
            if let Some(name) = setting("sub.claim.name")
                && !provider.keep("userNameClaim", claims::spell(&[name.trim()]))
            {
                settings.remark(Severity::Security, "sasl.oauthbearer.sub.claim.name is no plain name; write one");
                provider.lacks_check = true;
            }
        }
        _ => {
            handler.accept();
            handler
                .remark(Severity::Security, "Odradek runs no plugins, and cannot tell which tokens this one accepts");
            provider.lacks_check = true;
        }
    }
    let jaas = settings.get("oauthbearer.sasl.jaas.config");
    if let Some(options) = jaas_options(jaas.text().unwrap_or_default()) {
        for (name, value) in options {
            let short = name.strip_prefix("oauth.").unwrap_or(name);
            let effect = OPTIONS.iter().find(|(.., names)| names.split_whitespace().any(|known| known == short));
            provider.apply(effect.map(|(effect, ..)| *effect), Some(value.to_owned()), &jaas, &format!("{name}: "));
        }
    } else {
        jaas.refuse("cannot be read; write one login module, with options as name=\"value\"");
        provider.lacks_check = true;
    }
    settings.get("connections.max.reauth.ms").refuse("a listener has no such setting; set it in spec.config for all");
    settings.get("principal.builder.class").refuse("Odradek runs no plugins; oauth.userNameClaim names the user");
    given.get("secrets").note("not needed, since Odradek runs no plugins");
    provider
}

/// The options of a JAAS configuration with one login module. `None` unless all of it is understood, so that no part of a
/// value is taken for a name, and printed.
fn jaas_options(text: &str) -> Option<Vec<(&str, &str)>> {
    let mut options = Vec::new();
    if text.is_empty() {
        return Some(options);
    }
    let (_module, rest) = text.trim().strip_suffix(';')?.split_once(char::is_whitespace)?;
    let mut rest = rest.trim_start().strip_prefix("required")?.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = after.trim_start().strip_prefix('"')?.split_once('"')?;
        let is_name = name.trim_end().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_name || value.contains('\\') {
            return None;
        }
        options.push((name.trim_end(), value));
        rest = after.trim_start();
    }
    Some(options)
}

impl Provider {
    /// Sets a field of `oauth`. Returns false if there is no value, or if the field does not accept it.
    fn keep(&mut self, field: &str, value: Option<String>) -> bool {
        let value = Value::from(value);
        let is_valid = schema::accepts(Kind::Cluster, &format!("listeners.authentication.oauth.{field}"), &value);
        if is_valid {
            self.claims.insert(field.to_owned(), value);
        }
        is_valid
    }

    /// Uses an option in `field`. Messages begin with `prefix`.
    fn apply(&mut self, effect: Option<Effect>, value: Option<String>, field: &Field<'_>, prefix: &str) {
        field.accept();
        let report = |severity, message: &str| field.remark(severity, &format!("{prefix}{message}"));
        match (effect, value) {
            (Some(Effect::KeysUri), value @ Some(_)) => self.keys_uri = value,
            (Some(Effect::Issuer), value @ Some(_)) => self.issuer = value,
            (Some(Effect::ChecksAudience), Some(value)) => self.checks_audience = value.eq_ignore_ascii_case("true"),
            (Some(Effect::ClientId), value @ Some(_)) => self.client_id = value,
            (Some(effect @ (Effect::NameClaim(name) | Effect::NamePrefix(name))), Some(text)) => {
                let is_claim = matches!(effect, Effect::NameClaim(_));
                let value = if is_claim { claims::of_user_name(&text) } else { (!text.contains("${")).then_some(text) };
                if !self.keep(name, value) {
                    report(Severity::Security, "not converted, so users would get other names; write a plain value");
                    self.lacks_check = true;
                }
            }
            (Some(Effect::GroupsClaim), Some(query)) => {
                if !self.keep("groupsClaim", claims::of_query(&query)) {
                    let message = "not converted, since it is no plain path such as $.groups; let the provider list the \
                                   groups in one claim, and name it in oauth.groupsClaim";
                    report(Severity::Security, message);
                }
            }
            (Some(Effect::GroupsDelimiter), _) => {
                report(
                    Severity::Security,
                    "Odradek takes a text for one group; let the provider send a list of groups",
                );
            }
            (Some(Effect::TrustStore), _) => report(Severity::Security, SET_CA_SECRET),
            (Some(Effect::Tuning), _) => report(Severity::Note, "not needed by Odradek's check of tokens"),
            (Some(Effect::Lost), _) => {
                report(
                    Severity::Security,
                    "Odradek has no such option; test a client's login (docs/guides/listeners.md)",
                );
            }
            _ => {
                report(
                    Severity::Security,
                    "not converted, and it may restrict tokens or their users; remove it if it does not",
                );
                self.lacks_check = true;
            }
        }
    }
}

fn oauth(context: &Context<'_>, given: &Field<'_>, mut provider: Provider) -> Option<Value> {
    for (field, needed) in NEEDED_FIELDS {
        if provider.claims.contains_key(field) && !provider.claims.contains_key(needed) && !provider.lacks_check {
            given.remark(Severity::Security, &format!("{field} is set without {needed}; set both, or neither"));
            provider.lacks_check = true;
        }
    }
    // An unknown field may be a check too.
    if provider.lacks_check || !given.unused().is_empty() {
        given.report_unused();
        return None;
    }
    if provider.checks_audience {
        provider.audience.extend(provider.client_id);
    }
    let has_audience = !provider.audience.is_empty();
    let audience = if has_audience { provider.audience } else { vec![PLACEHOLDER_AUDIENCE.to_owned()] };
    let has_plain_uri = provider.keys_uri.as_deref().is_some_and(is_plain_uri);
    let keys_uri = provider.keys_uri.as_deref().map(|uri| if has_plain_uri { uri } else { PLACEHOLDER_URI });
    let mut oauth = json!({"jwksUri": keys_uri, "issuer": provider.issuer, "audience": audience});
    if !schema::accepts(Kind::Cluster, "listeners.authentication.oauth", &oauth) {
        given.remark(
            Severity::Security,
            "Odradek needs the issuer, and the URL of the provider's keys (JWKS); add them",
        );
        return None;
    }
    if !has_plain_uri {
        let message = "no token is accepted, since the URL of the keys has a variable, a login or a query; put the URL \
                       into oauth.jwksUri, and check oauth.issuer";
        given.remark(Severity::Security, message);
    }
    if !has_audience {
        let message = "no token is accepted, since Odradek needs an audience; put yours into oauth.audience";
        given.remark(Severity::Security, message);
    }
    for (field, value) in provider.claims {
        // That is the default.
        if field != "userNameClaim" || value != "sub" {
            oauth[field] = value;
        }
    }
    if let Some(secret) = provider.ca_secret {
        oauth["caSecret"] = json!(secret_beside_cluster(context, given, secret));
    }
    Some(json!({"type": "oauth", "oauth": oauth}))
}

/// The name of the Secret with the provider's CAs, or of its copy if the Cluster gets another namespace.
fn secret_beside_cluster(context: &Context<'_>, given: &Field<'_>, name: String) -> String {
    if !context.changes_namespace() {
        return name;
    }
    let copy = context.secret_name(&format!("{}-strimzi-{name}", context.cluster));
    context.copy_secret((&name, CA_KEY), (&copy, CA_KEY));
    given.remark(
        Severity::Note,
        &format!("the copy {copy} of the provider's CAs is not renewed; update it when they change"),
    );
    copy
}

/// Whether the brokers can read the URL, and it has no part that may be a password.
fn is_plain_uri(uri: &str) -> bool {
    let rest = uri.strip_prefix("https://").or_else(|| uri.strip_prefix("http://")).unwrap_or_default();
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = authority.split_once(':').unwrap_or((authority, "443"));
    names::is_name(&host.to_ascii_lowercase())
        && port.parse::<u16>().is_ok()
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~/%".contains(&byte))
}
