// SPDX-License-Identifier: Apache-2.0
//! What a client sends before it is authenticated: the tokens of all SASL mechanisms, and certificates. No sequence of
//! tokens authenticates a client that knows neither a password nor a signing key, and a refusal is final.

use std::sync::LazyLock;

use arbitrary::{Result, Unstructured};
use odradek_security::principal_mapping::PrincipalMapping;
use odradek_security::sasl::{
    Claims, IdentityClaims, MAX_GROUPS, MIN_ITERATIONS, PasswordChecker, PrefixedClaim, SaslExchange, SaslMechanism,
    SaslStep, ScramCredential, ScramCredentials, ScramMechanism, TokenSettings, TokenVerifier,
};
use odradek_security::{Certificate, NormalizedCertificate};

use crate::edits::edit;

const NOW_MS: i64 = 1_800_000_000_000;

/// Tokens that are valid but for their proof. `NONCE` stands for the nonce of the broker's challenge.
const TOKENS: [&str; 8] = [
    "n,,n=alice,r=abc",
    "n,a=alice,n=al=2Cice=3D,r=abc,tokenauth=true",
    "c=biws,r=NONCE,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
    "\0alice\0password",
    "alice\0alice\0password",
    // {"alg":"ES256","kid":"k"}.{"sub":"alice","exp":1900000000}, and the same with "alg":"none".
    "n,,\x01auth=Bearer eyJhbGciOiJFUzI1NiIsImtpZCI6ImsifQ.eyJzdWIiOiJhbGljZSIsImV4cCI6MTkwMDAwMDAwMH0.AAAA\x01\x01",
    "n,a=alice,\x01x=y\x01auth=Bearer eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImV4cCI6MTkwMDAwMDAwMH0.\x01\x01",
    "\x01",
];

/// The public key of RFC 7517, appendix A.1.
const KEY_SET: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"k","use":"sig",
    "x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}"#;

/// The parts of a certificate that the broker reads, in DER: version 3, serial number 1, an empty algorithm, the issuer
/// `CN=ca`, the validity, the subject `O=a,CN=b`, and an empty key.
const CERTIFICATE: &[u8] = b"\x30\x57\x30\x55\xa0\x03\x02\x01\x02\x02\x01\x01\x30\x00\
    \x30\x0d\x31\x0b\x30\x09\x06\x03\x55\x04\x03\x0c\x02ca\
    \x30\x1e\x17\x0d260101000000Z\x17\x0d270101000000Z\
    \x30\x18\x31\x0a\x30\x08\x06\x03\x55\x04\x03\x0c\x01b\x31\x0a\x30\x08\x06\x03\x55\x04\x0a\x0c\x01a\x30\x00";

/// The user `alice`, whose salted password is no hash of any password.
struct Users(PasswordChecker);

impl ScramCredentials for Users {
    fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        (user == "alice").then(|| ScramCredential::new(mechanism, &[7; 32], b"salt".to_vec(), MIN_ITERATIONS))
    }

    fn usual_iterations(&self) -> u32 {
        MIN_ITERATIONS
    }

    fn password_checker(&self) -> &PasswordChecker {
        &self.0
    }
}

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    match input.int_in_range(0..=5)? {
        0 => certificate(input),
        4 => token_form(input),
        5 => claims(input),
        1 => {
            let mut key_set = KEY_SET.as_bytes().to_vec();
            edit(input, &mut key_set)?;
            drop(verifier().replace_keys(&key_set));
            Ok(())
        }
        _ => exchange(input),
    }
}

/// The response repeats a part of the form, and must still be JSON with nothing but that token.
fn token_form(input: &mut Unstructured<'_>) -> Result<()> {
    let mut form = b"grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=e30.e30.AA%0A".to_vec();
    edit(input, &mut form)?;
    if let Some(response) = odradek_net::token_endpoint::token_response(&form) {
        let fields: Claims = serde_json::from_str(&response).expect("the response is JSON");
        assert_eq!(fields.len(), 2, "{response}");
    }
    Ok(())
}

/// A provider signs the claims, but a person may be able to edit some of them.
fn claims(input: &mut Unstructured<'_>) -> Result<()> {
    let mut text =
        br#"{"sub":"s","email":"a@b","email_verified":true,"access":{"roles":["b","a"]},"kubernetes.io":{"pod":{}}}"#
            .to_vec();
    let mut path = b"['access'].[roles]".to_vec();
    edit(input, &mut text)?;
    edit(input, &mut path)?;
    let claim = |path: &str| Some(PrefixedClaim { path: path.parse().ok()?, prefix: String::new() });
    let (Ok(claims), Some(user_name)) = (serde_json::from_slice::<Claims>(&text), claim("email")) else {
        return Ok(());
    };
    let settings =
        IdentityClaims { user_name, fallback_user_name: claim("sub"), groups: claim(&String::from_utf8_lossy(&path)) };
    if let Ok((name, identity)) = settings.identify(&claims) {
        assert!(!["", "*", "ANONYMOUS"].contains(&name.trim()), "{name:?}");
        assert!(identity.groups.len() <= MAX_GROUPS && identity.groups.is_sorted_by(|a, b| a < b), "{identity:?}");
    }
    Ok(())
}

fn verifier() -> TokenVerifier {
    let settings =
        TokenSettings { allow_unverified_issuer: true, allow_unverified_audience: true, ..TokenSettings::default() };
    let verifier = TokenVerifier::new(settings).expect("valid settings");
    verifier.replace_keys(KEY_SET.as_bytes()).expect("a valid key");
    verifier
}

fn exchange(input: &mut Unstructured<'_>) -> Result<()> {
    static VERIFIER: LazyLock<TokenVerifier> = LazyLock::new(verifier);
    let users = Users(PasswordChecker::new(b"secret of the cluster"));
    let mut exchange = SaslExchange::new(*input.choose(&SaslMechanism::ALL)?, [1; 24]);
    let (mut nonce, mut is_refused) = (String::new(), false);
    for _ in 0..3 {
        let mut token = input.choose(&TOKENS)?.replace("NONCE", &nonce).into_bytes();
        edit(input, &mut token)?;
        let at_once = exchange.respond_at_once(&token, &users);
        match at_once.unwrap_or_else(|| exchange.respond(&token, &users, Some(&VERIFIER), NOW_MS)) {
            SaslStep::Continue(challenge) => {
                assert!(!is_refused, "the exchange continues after a refusal");
                let challenge = String::from_utf8_lossy(&challenge);
                challenge.trim_start_matches("r=").split(',').next().unwrap_or_default().clone_into(&mut nonce);
            }
            SaslStep::Authenticated { principal, .. } => panic!("{principal:?} is authenticated by {token:?}"),
            SaslStep::Refused { .. } => is_refused = true,
        }
    }
    Ok(())
}

fn certificate(input: &mut Unstructured<'_>) -> Result<()> {
    static MAPPING: LazyLock<PrincipalMapping> =
        LazyLock::new(|| PrincipalMapping::parse("RULE:^O=(.*),CN=(.*)$/$2@$1/L,DEFAULT").expect("valid rules"));
    let mut der = CERTIFICATE.to_vec();
    edit(input, &mut der)?;
    match Certificate::parse(&der) {
        Ok(certificate) => drop(MAPPING.user(&certificate.subject)),
        Err(_) => assert_ne!(der, CERTIFICATE),
    }
    for copy in [NormalizedCertificate::of_client(&der), NormalizedCertificate::of_server(&der)].into_iter().flatten() {
        if let (Ok(original), Ok(copy)) = (Certificate::parse(&der), Certificate::parse(copy.der())) {
            assert_eq!(original, copy);
        }
    }
    let mut store = include_bytes!("../../../kafka/security/testdata/key-and-certificate.jks").to_vec();
    edit(input, &mut store)?;
    drop(odradek_security::jks::trusted_certificates(&store, None));
    Ok(())
}
