// SPDX-License-Identifier: Apache-2.0
//! Converts the authentication of a listener. If an option restricts which clients may connect and cannot be converted,
//! the authentication is not converted at all.

use odradek_crds::Kind;
use serde_json::{Value, json};

use super::field::Field;
use crate::{Severity, names, schema};

/// Audience of a listener that checked none. Odradek needs one, and no token has this.
const PLACEHOLDER_AUDIENCE: &str = "replace-with-the-audience-of-your-tokens";
/// In place of a URL of keys that cannot be printed. No host has this domain (RFC 2606).
const PLACEHOLDER_URI: &str = "https://replace-with-the-url-of-your-keys.invalid";

/// What happens to an option of Strimzi's OAuth library.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    KeysUri,
    Issuer,
    ChecksAudience,
    ClientId,
    UserClaim,
    /// It has no influence on which clients get in, or with which name.
    Tuning,
    /// Without it, clients may be refused or have another name.
    Lost,
}

/// The options as fields of the type `oauth`, and in a JAAS configuration without `oauth.`. Any other option may restrict
/// which tokens are accepted, or keep their users apart from others.
const OPTIONS: [(Effect, &str, &str); 7] = [
    (Effect::KeysUri, "jwksEndpointUri", "jwks.endpoint.uri"),
    (Effect::Issuer, "validIssuerUri", "valid.issuer.uri"),
    (Effect::ChecksAudience, "checkAudience", "check.audience"),
    (Effect::ClientId, "clientId", "client.id"),
    (Effect::UserClaim, "userNameClaim", "username.claim"),
    (
        Effect::Tuning,
        "connectTimeoutSeconds readTimeoutSeconds httpRetries httpRetryPauseMs enableMetrics enableECDSA failFast \
         includeAcceptHeader jwksExpirySeconds jwksRefreshSeconds jwksMinRefreshPauseSeconds",
        "connect.timeout.seconds read.timeout.seconds http.retries http.retry.pause.millis enable.metrics fail.fast \
         include.accept.header jwks.expiry.seconds jwks.refresh.seconds jwks.refresh.min.pause.seconds config.id \
         unsecuredLoginStringClaim_sub",
    ),
    (
        Effect::Lost,
        "tlsTrustedCertificates disableTlsHostnameVerification maxSecondsWithoutReauthentication enablePlain \
         tokenEndpointUri clientSecret clientAudience clientScope fallbackUserNameClaim fallbackUserNamePrefix \
         groupsClaim groupsClaimDelimiter jwksIgnoreKeyUse checkIssuer checkAccessTokenType \
         serverBearerTokenLocation userInfoEndpointUri",
        "ssl.truststore.location ssl.truststore.type ssl.truststore.password ssl.truststore.certificates \
         ssl.endpoint.identification.algorithm token.endpoint.uri client.secret fallback.username.claim \
         fallback.username.prefix groups.claim groups.claim.delimiter jwks.ignore.key.use check.issuer \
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
    /// Whether a check of tokens is lost.
    lacks_check: bool,
}

/// The authentication of a listener; null if it has none. `None` after a finding if it cannot be converted.
pub(super) fn convert(given: &Field<'_>, tls: bool) -> Option<Value> {
    if !given.exists() {
        return Some(Value::Null);
    }
    match given.get("type").text() {
        Some("tls") if !tls => {
            given.refuse("needs tls: true; correct it");
            None
        }
        Some(type_ @ ("tls" | "scram-sha-512")) => given.whole(|_| json!({"type": type_})),
        Some("oauth") => oauth(given, from_fields(given)),
        Some("custom") if is_oauth(given) => oauth(given, from_settings(given)),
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
        let effect = OPTIONS.iter().find(|(_, names, _)| names.split_whitespace().any(|known| known == name));
        provider.apply(effect.map(|(effect, ..)| *effect), value, &field, "");
    }
    provider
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
    settings.get("principal.builder.class").refuse("Odradek runs no plugins; the user is the claim sub");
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
    /// Uses an option in `field`. Messages begin with `prefix`.
    fn apply(&mut self, effect: Option<Effect>, value: Option<String>, field: &Field<'_>, prefix: &str) {
        field.accept();
        let report = |severity, message: &str| field.remark(severity, &format!("{prefix}{message}"));
        match (effect, value) {
            (Some(Effect::KeysUri), value @ Some(_)) => self.keys_uri = value,
            (Some(Effect::Issuer), value @ Some(_)) => self.issuer = value,
            (Some(Effect::ChecksAudience), Some(value)) => self.checks_audience = value.eq_ignore_ascii_case("true"),
            (Some(Effect::ClientId), value @ Some(_)) => self.client_id = value,
            (Some(Effect::UserClaim), Some(claim)) if claim == "sub" => {}
            (Some(Effect::UserClaim), _) => {
                report(Severity::Security, "the user is the claim sub; adapt the names of Users and super users");
            }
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

fn oauth(given: &Field<'_>, mut provider: Provider) -> Option<Value> {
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
    let oauth = json!({"jwksUri": keys_uri, "issuer": provider.issuer, "audience": audience});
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
    Some(json!({"type": "oauth", "oauth": oauth}))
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
