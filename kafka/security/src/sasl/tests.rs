// SPDX-License-Identifier: Apache-2.0
//! Exchanges of all mechanisms, with a client written from the RFCs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const NOW_MS: i64 = 1_800_000_000_000;
const NOW: i64 = NOW_MS / 1000;

/// Users by name and mechanism.
struct Users {
    credentials: BTreeMap<(String, ScramMechanism), ScramCredential>,
    passwords: PasswordChecker,
}

impl Users {
    fn new(users: &[(&str, &str, ScramMechanism)]) -> Self {
        let credential = |(user, password, mechanism): &(&str, &str, ScramMechanism)| {
            ((*user).to_owned(), *mechanism, credential(*mechanism, password, b"16rn9wwdzvrcqb3tnhh8g6mwaq"))
        };
        let credentials = users.iter().map(credential).map(|(user, mechanism, found)| ((user, mechanism), found));
        Self { credentials: credentials.collect(), passwords: PasswordChecker::new(b"secret of the cluster") }
    }
}

impl ScramCredentials for Users {
    fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        self.credentials.get(&(user.to_owned(), mechanism)).cloned()
    }

    fn usual_iterations(&self) -> u32 {
        MIN_ITERATIONS
    }

    fn password_checker(&self) -> &PasswordChecker {
        &self.passwords
    }
}

fn credential(mechanism: ScramMechanism, password: &str, salt: &[u8]) -> ScramCredential {
    let salted = mechanism.salted_password(password.as_bytes(), salt, MIN_ITERATIONS);
    ScramCredential::new(mechanism, &salted, salt.to_vec(), MIN_ITERATIONS)
}

fn step(exchange: &mut SaslExchange, token: &[u8], users: &Users) -> SaslStep {
    exchange.respond(token, users, None, NOW_MS)
}

fn reason(step: SaslStep) -> String {
    match step {
        SaslStep::Refused { response: None, reason } => reason,
        other => panic!("not refused: {other:?}"),
    }
}

/// The client's proof and the signature that it expects from the broker.
fn proof(mechanism: ScramMechanism, password: &str, salt: &[u8], iterations: u32, signed: &str) -> (String, String) {
    let salted = mechanism.salted_password(password.as_bytes(), salt, iterations);
    let client_key = mechanism.hmac(&salted, b"Client Key");
    let signature = mechanism.hmac(&mechanism.hash(&client_key), signed.as_bytes());
    let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
    let server_signature = mechanism.hmac(&mechanism.hmac(&salted, b"Server Key"), signed.as_bytes());
    (BASE64.encode(proof), BASE64.encode(server_signature))
}

/// Runs an exchange like a client. `name` is the escaped name of the user, `extensions` follow the nonce.
fn scram(mechanism: SaslMechanism, name: &str, extensions: &str, password: &str, users: &Users) -> SaslStep {
    let hash = if mechanism == SaslMechanism::ScramSha256 { ScramMechanism::Sha256 } else { ScramMechanism::Sha512 };
    let mut exchange = SaslExchange::new(mechanism, [7; 24]);
    let first = format!("n={name},r=abc{extensions}");
    let challenge = match step(&mut exchange, format!("n,,{first}").as_bytes(), users) {
        SaslStep::Continue(challenge) => String::from_utf8(challenge).expect("a text"),
        other => return other,
    };
    let attributes: Vec<&str> = challenge.splitn(3, ',').map(|attribute| &attribute[2..]).collect();
    let [nonce, salt, iterations] = attributes[..] else { panic!("{challenge}") };
    assert!(nonce.starts_with("abc") && nonce.len() > 20, "{nonce}");
    let salt = BASE64.decode(salt).expect("base64");
    let last = format!("c=biws,r={nonce}");
    let signed = format!("{first},{challenge},{last}");
    let (proof, signature) = proof(hash, password, &salt, iterations.parse().expect("a number"), &signed);
    let end = step(&mut exchange, format!("{last},p={proof}").as_bytes(), users);
    if let SaslStep::Authenticated { response, .. } = &end {
        assert_eq!(response, format!("v={signature}").as_bytes(), "the broker proves that it knows the credential");
    }
    assert!(reason(step(&mut exchange, b"n,,n=a,r=b", users)).contains("after the end"));
    end
}

fn is_user(step: &SaslStep, user: &str) -> bool {
    matches!(step, SaslStep::Authenticated { principal, expires_at_ms: None, .. } if *principal == Principal::user(user))
}

#[test]
fn scram_gives_the_example_of_the_rfc() {
    let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
    let mut users = Users::new(&[]);
    let pencil = credential(ScramMechanism::Sha256, "pencil", &salt);
    users.credentials.insert(("user".to_owned(), ScramMechanism::Sha256), pencil);
    let first = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let challenge = ScramChallenge::new(ScramMechanism::Sha256, first, nonce, &users).expect("a challenge");
    let expected = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    assert_eq!(challenge.message(), expected);
    let last =
        b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    let signature = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_vec();
    assert_eq!(challenge.verify(last), Ok(("user".to_owned(), signature)));
}

#[test]
fn scram_accepts_only_the_right_password() {
    let users = Users::new(&[("a,b=c", "secret", ScramMechanism::Sha256), ("a,b=c", "other", ScramMechanism::Sha512)]);
    let (sha_256, sha_512) = (SaslMechanism::ScramSha256, SaslMechanism::ScramSha512);
    assert!(is_user(&scram(sha_256, "a=2Cb=3Dc", "", "secret", &users), "a,b=c"));
    assert!(is_user(&scram(sha_512, "a=2Cb=3Dc", ",x=y,tokenauth=false", "other", &users), "a,b=c"));
    assert_eq!(reason(scram(sha_256, "a=2Cb=3Dc", "", "other", &users)), "wrong password for user \"a,b=c\"");
    assert_eq!(reason(scram(sha_512, "bob", "", "other", &users)), "user \"bob\" has no SCRAM-SHA-512 credential");
}

#[test]
fn clients_with_old_versions_of_librdkafka_repeat_their_nonce() {
    let users = Users::new(&[("alice", "secret", ScramMechanism::Sha256)]);
    let challenge =
        ScramChallenge::new(ScramMechanism::Sha256, b"n,,n=alice,r=abc", "xyz", &users).expect("a challenge");
    let salt = &users.credentials[&("alice".to_owned(), ScramMechanism::Sha256)].salt;
    let last = "c=biws,r=abcabcxyz";
    let signed = format!("n=alice,r=abc,{},{last}", challenge.message());
    let (proof, _) = proof(ScramMechanism::Sha256, "secret", salt, 4096, &signed);
    assert!(challenge.verify(format!("{last},p={proof}").as_bytes()).is_ok());
}

#[test]
fn unsupported_and_malformed_scram_messages_are_refused() {
    let users = Users::new(&[("alice", "secret", ScramMechanism::Sha256)]);
    let long = format!("n,,n={},r=abc", "a".repeat(MAX_USER_NAME_CHARS + 1));
    for first in [
        "",
        "n",
        "n,,",
        "y,,n=alice,r=abc",
        "p=tls-unique,,n=alice,r=abc",
        "n,a=bob,n=alice,r=abc",
        "n,alice,n=alice,r=abc",
        "n,,m=x,n=alice,r=abc",
        "n,,n=,r=abc",
        "n,,n=a=b,r=abc",
        "n,,n=alice",
        "n,,n=alice,r=",
        "n,,n=alice,r=a\u{7f}",
        "n,,n=alice,r=abc,tokenauth=true",
        "n,,n=alice,r=abc,tokenauth=TRUE",
        "n,,n=alice,r=abc,",
        "n,,n=ali\0ce,r=abc",
        &long,
    ] {
        let mut exchange = SaslExchange::new(SaslMechanism::ScramSha256, [7; 24]);
        reason(step(&mut exchange, first.as_bytes(), &users));
    }
    let nonce = format!("abc{}", BASE64.encode([7; 24]));
    let proof = BASE64.encode([0; 32]);
    for last in [
        String::new(),
        format!("c=biws,r={nonce}"),
        format!("c=eSws,r={nonce},p={proof}"),
        format!("c=biws,r=abc,p={proof}"),
        format!("c=biws,r={nonce},p="),
        format!("c=biws,r={nonce},p={}", BASE64.encode([0; 33])),
        format!("c=biws,r={nonce},p={proof}"),
    ] {
        let mut exchange = SaslExchange::new(SaslMechanism::ScramSha256, [7; 24]);
        assert!(matches!(step(&mut exchange, b"n,,n=alice,r=abc", &users), SaslStep::Continue(_)));
        reason(step(&mut exchange, last.as_bytes(), &users));
    }
}

#[test]
fn an_unknown_user_looks_like_a_wrong_password() {
    let users = Users::new(&[("alice", "secret", ScramMechanism::Sha256)]);
    let challenge = |user: &str, secret: &[u8]| {
        let users = Users { credentials: users.credentials.clone(), passwords: PasswordChecker::new(secret) };
        let mut exchange = SaslExchange::new(SaslMechanism::ScramSha256, [7; 24]);
        match step(&mut exchange, format!("n,,n={user},r=abc").as_bytes(), &users) {
            SaslStep::Continue(challenge) => String::from_utf8(challenge).expect("a text"),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(challenge("bob", b"1"), challenge("bob", b"1"), "the salt of a user does not change");
    assert_ne!(challenge("bob", b"1"), challenge("eve", b"1"));
    assert_ne!(challenge("bob", b"1"), challenge("bob", b"2"), "clients cannot compute the salt");
    // 25 or 26 bytes, as for real users.
    let length = |user| challenge(user, b"1").len();
    assert!(length("bob").abs_diff(length("alice")) <= 4);
    assert!(challenge("bob", b"1").ends_with(",i=4096"));

    #[expect(clippy::disallowed_methods, reason = "measures how long a refusal takes")]
    let fastest = |user: &str| {
        let token = format!("\0{user}\0wrong");
        let attempt = || {
            let start = Instant::now();
            reason(step(&mut SaslExchange::new(SaslMechanism::Plain, [7; 24]), token.as_bytes(), &users));
            start.elapsed()
        };
        (0..20).map(|_| attempt()).min().unwrap_or(Duration::MAX)
    };
    let (known, unknown) = (fastest("alice"), fastest("bob"));
    // Without the hashing, a refusal would be a thousand times as fast. The factor leaves room for a busy machine.
    assert!(known < 20 * unknown && unknown < 20 * known, "{known:?} for a known user, {unknown:?} for an unknown one");
}

#[test]
fn plain_compares_with_all_credentials() {
    let mut users = Users::new(&[("alice", "secret", ScramMechanism::Sha256), ("bob", "x", ScramMechanism::Sha512)]);
    let plain = |token: &str, users: &Users| {
        step(&mut SaslExchange::new(SaslMechanism::Plain, [7; 24]), token.as_bytes(), users)
    };
    assert!(is_user(&plain("\0alice\0secret", &users), "alice"));
    assert!(is_user(&plain("bob\0bob\0x", &users), "bob"));
    for wrong in
        ["\0alice\0x", "\0eve\0x", "bob\0alice\0secret", "\0alice\0", "\0\0x", "alice\0secret", "\0alice\0secret\0"]
    {
        reason(plain(wrong, &users));
    }
    // A remembered password is no longer accepted once the credential has changed.
    assert!(is_user(&plain("\0alice\0secret", &users), "alice"));
    let changed = credential(ScramMechanism::Sha256, "new", b"salt");
    users.credentials.insert(("alice".to_owned(), ScramMechanism::Sha256), changed);
    assert_eq!(reason(plain("\0alice\0secret", &users)), "wrong password for user \"alice\"");
    assert!(is_user(&plain("\0alice\0new", &users), "alice"));
    users.credentials.clear();
    assert_eq!(reason(plain("\0alice\0new", &users)), "unknown user \"alice\"");
}

/// Bytes before the key in the PKCS #8 encoding of an RSA key with 2048 bits.
const PKCS8_HEADER_BYTES: usize = 26;

/// An OAuth provider with one key.
struct Provider {
    key: EncodingKey,
    algorithm: Algorithm,
    id: String,
}

impl Provider {
    fn new(id: &str) -> Self {
        let random = aws_lc_rs::rand::SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).expect("a key");
        Self { key: EncodingKey::from_ec_der(key.as_ref()), algorithm: Algorithm::ES256, id: id.to_owned() }
    }

    fn with_rsa(id: &str) -> Self {
        let key = aws_lc_rs::rsa::KeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).expect("a key");
        let der: Pkcs8V1Der<'_> = key.as_der().expect("encodes");
        Self {
            key: EncodingKey::from_rsa_der(&der.as_ref()[PKCS8_HEADER_BYTES..]),
            algorithm: Algorithm::RS256,
            id: id.to_owned(),
        }
    }

    fn jwk(&self) -> Value {
        let mut jwk = Jwk::from_encoding_key(&self.key, self.algorithm).expect("a public key");
        jwk.common.key_id = Some(self.id.clone());
        serde_json::to_value(jwk).expect("encodes")
    }

    fn token(&self, claims: &Value) -> String {
        let header = Header { kid: Some(self.id.clone()), ..Header::new(self.algorithm) };
        jsonwebtoken::encode(&header, claims, &self.key).expect("encodes")
    }
}

fn key_set(keys: &[Value]) -> Vec<u8> {
    json!({ "keys": keys }).to_string().into_bytes()
}

fn claims() -> Value {
    json!({"iss": "https://id", "aud": ["kafka", "x"], "sub": " alice ", "iat": NOW - 60, "exp": NOW + 60, "scope": "a b"})
}

fn verifier(keys: &[Value]) -> TokenVerifier {
    let settings = TokenSettings {
        expected_issuer: Some("https://id".to_owned()),
        expected_audience: vec!["other".to_owned(), "kafka".to_owned()],
        ..TokenSettings::default()
    };
    let verifier = TokenVerifier::new(settings).expect("settings are valid");
    assert_eq!(verifier.replace_keys(&key_set(keys)), Ok(keys.len()));
    verifier
}

#[test]
fn oauthbearer_accepts_the_tokens_of_the_provider() {
    let users = Users::new(&[]);
    for provider in [Provider::new("1"), Provider::with_rsa("1")] {
        let verifier = verifier(&[provider.jwk()]);
        let authenticate = |message: String, now_ms| {
            let mut exchange = SaslExchange::new(SaslMechanism::OAuthBearer, [7; 24]);
            (exchange.respond(message.as_bytes(), &users, Some(&verifier), now_ms), exchange)
        };
        let token = provider.token(&claims());
        let (response, principal) = (Vec::new(), Principal::user("alice"));
        let identity = TokenIdentity { subject: Some(" alice ".to_owned()), ..TokenIdentity::default() };
        let expires_at_ms = Some(NOW_MS + 60_000);
        let expected = SaslStep::Authenticated { response, principal, expires_at_ms, token: Some(identity) };
        assert_eq!(authenticate(format!("n,,\x01auth=Bearer {token}\x01\x01"), NOW_MS).0, expected);
        let with_extensions = format!("n,a=alice,\x01traceId=1 2\x01auth=bearer  {token}\x01\x01");
        assert_eq!(authenticate(with_extensions, NOW_MS).0, expected);
        reason(authenticate(format!("n,a=bob,\x01auth=Bearer {token}\x01\x01"), NOW_MS).0);

        // The client learns that the token is invalid, and has to confirm that.
        let (step, mut exchange) = authenticate(format!("n,,\x01auth=Bearer {token}\x01\x01"), NOW_MS + 90_000);
        assert_eq!(step, SaslStep::Continue(br#"{"status":"invalid_token"}"#.to_vec()));
        assert_eq!(reason(exchange.respond(b"\x01", &users, Some(&verifier), NOW_MS)), "expired OAuth token");
    }
}

#[test]
fn tokens_need_valid_claims() {
    let provider = Provider::new("1");
    let verifier = verifier(&[provider.jwk()]);
    let with = |name: &str, value: Value| {
        let mut claims = claims();
        claims[name] = value;
        verifier.verify(&provider.token(&claims), NOW_MS).map(|token| token.user)
    };
    let accepted = [
        ("exp", json!(NOW - 29)),
        ("exp", json!(NOW as f64 + 0.5)),
        ("nbf", json!(NOW + 30)),
        ("aud", json!("kafka")),
        ("scope", json!([])),
        ("scope", json!(["a", "b"])),
    ];
    for (name, value) in accepted {
        assert_eq!(with(name, value.clone()), Ok("alice".to_owned()), "{name}: {value}");
    }
    let refused = [
        ("exp", json!(NOW - 30)),
        ("exp", json!(null)),
        ("exp", json!("1")),
        ("exp", json!(i64::MAX)),
        ("exp", json!(1e300)),
        ("exp", json!(-1)),
        ("iat", json!(null)),
        ("iat", json!(NOW + 61)),
        ("nbf", json!(NOW + 31)),
        ("iss", json!("https://id/")),
        ("iss", json!(null)),
        ("aud", json!(["x"])),
        ("aud", json!(null)),
        ("sub", json!(" ")),
        ("sub", json!(7)),
        ("sub", json!("a".repeat(256))),
        ("scope", json!(["a", " a"])),
        ("scope", json!([""])),
        ("scope", json!(7)),
    ];
    for (name, value) in refused {
        assert!(with(name, value.clone()).is_err(), "{name}: {value}");
    }
}

#[test]
fn tokens_need_a_signature_by_a_known_key() {
    let (provider, other) = (Provider::new("1"), Provider::new("1"));
    let verifier = verifier(&[provider.jwk()]);
    let verify = |token: &str| verifier.verify(token, NOW_MS).map(|token| token.user);
    let token = provider.token(&claims());
    assert!(verify(&token).is_ok());
    assert!(verify(&other.token(&claims())).is_err(), "another key with the same id");

    // Without signature, and signed with the public key as if it was a secret.
    let payload = token.split('.').nth(1).expect("claims");
    let none = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    assert!(verify(&format!("{none}.{payload}.")).is_err());
    let jwk = provider.jwk();
    let public_key = EncodingKey::from_secret(jwk["x"].as_str().expect("a text").as_bytes()).expect("a valid secret");
    let forged = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims(), &public_key).expect("encodes");
    assert!(verify(&forged).expect_err("forged").contains("HS256"));

    // The provider changes its key.
    let next = Provider::new("2");
    assert!(verify(&next.token(&claims())).is_err());
    let secret = json!({"kty": "oct", "k": "c2VjcmV0", "kid": "3"});
    let encryption = json!({"kty": "RSA", "use": "enc", "n": "AQAB", "e": "AQAB", "kid": "4"});
    assert_eq!(verifier.replace_keys(&key_set(&[next.jwk(), secret.clone(), encryption])), Ok(1));
    assert!(verify(&next.token(&claims())).is_ok());
    assert!(verify(&token).is_err(), "the old key is no longer valid");
    assert_eq!(verifier.replace_keys(&key_set(&[secret])), Err(InvalidTokenKeys::NoKeys));
    assert_eq!(verifier.replace_keys(b"{}"), Err(InvalidTokenKeys::Malformed));
    assert!(matches!(verifier.replace_keys(&vec![b' '; 2 << 20]), Err(InvalidTokenKeys::TooLarge(_))));
    assert!(verify(&next.token(&claims())).is_ok(), "invalid keys do not replace valid ones");
}

#[test]
fn issuer_and_audience_are_ignored_only_on_request() {
    let settings = TokenSettings::default();
    assert_eq!(TokenVerifier::new(settings.clone()).err(), Some(InvalidTokenSettings::NoIssuer));
    let settings = TokenSettings { allow_unverified_issuer: true, ..settings };
    assert_eq!(TokenVerifier::new(settings.clone()).err(), Some(InvalidTokenSettings::NoAudience));
    let settings = TokenSettings { allow_unverified_audience: true, ..settings };
    let verifier = TokenVerifier::new(settings).expect("settings are valid");
    let provider = Provider::new("1");
    verifier.replace_keys(&key_set(&[provider.jwk()])).expect("keys are valid");
    let token = provider.token(&json!({"sub": "alice", "iat": NOW, "exp": NOW + 60}));
    assert!(verifier.verify(&token, NOW_MS).is_ok());
}

#[test]
fn debug_output_has_no_secrets() {
    let users = Users::new(&[("alice", "secret", ScramMechanism::Sha256)]);
    let mut exchange = SaslExchange::new(SaslMechanism::ScramSha256, [7; 24]);
    step(&mut exchange, b"n,,n=alice,r=abc", &users);
    assert_eq!(format!("{exchange:?}"), "SaslExchange { mechanism: ScramSha256, .. }");
    assert_eq!(format!("{:?}", users.credentials.values().next()), "Some(ScramCredential { iterations: 4096, .. })");
    assert_eq!(format!("{:?}", users.passwords), "PasswordChecker { .. }");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Any bytes, and fragments of valid messages.
    #[test]
    fn arbitrary_tokens_are_refused(
        tokens in proptest::collection::vec(
            prop_oneof![
                proptest::collection::vec(any::<u8>(), 0..80),
                "(n,|,|a=|n=|r=|c=biws|p=|=2C|=3D|alice|auth=|Bearer |\\x01|\\.|eyJhbGciOiJFUzI1NiJ9|\\x00|é){0,12}"
                    .prop_map(String::into_bytes),
            ],
            1..4,
        )
    ) {
        let users = Users::new(&[]);
        let verifier = verifier(&[Provider::new("1").jwk()]);
        for mechanism in SaslMechanism::ALL {
            let mut exchange = SaslExchange::new(mechanism, [7; 24]);
            for token in &tokens {
                let step = exchange.respond(token, &users, Some(&verifier), NOW_MS);
                prop_assert!(!matches!(step, SaslStep::Authenticated { .. }), "{mechanism:?} {token:?}");
            }
        }
    }
}

#[test]
fn tokens_have_a_maximum_size() {
    let users = Users::new(&[]);
    for mechanism in SaslMechanism::ALL {
        let mut exchange = SaslExchange::new(mechanism, [7; 24]);
        let token = vec![b'n'; MAX_TOKEN_BYTES + 1];
        assert!(reason(step(&mut exchange, &token, &users)).contains("maximum"));
    }
}
