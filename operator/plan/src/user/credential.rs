// SPDX-License-Identifier: Apache-2.0
//! Determines the password of a User. The caller passes in the random bytes.
//!
//! The password is stored only in the User's Secret. Brokers do not reveal whether their credential matches it, so
//! every reconciliation sets the password again, with the salt from the Secret. This replaces any other password, and
//! changes nothing if the password is already the same.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::user::SecretKeyRef;
use odradek_crds::{User, names};
use odradek_security::sasl::salt_like_kafka;

use super::client_files::PASSWORD;
use crate::cluster::certificates::text_of;
use crate::request_history::RequestHistory;

/// Letters of generated passwords: 32, so that each has 5 random bits, and none that URLs, shells or YAML interpret.
const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Maximum length of a password that the user chooses. kcat reads no lines of more than 511 bytes.
const MAX_PASSWORD_LENGTH: usize = 256;

/// Random bytes for a new credential.
#[derive(Clone, Copy)]
pub struct Entropy {
    /// For the password, of which each byte gives 5 bits.
    pub password: [u8; 32],
    /// For the salt.
    pub salt: [u8; 32],
}

/// The password of a User with its salt.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub password: String,
    /// The salt, as text. It is not secret.
    pub salt: String,
    /// The requests for a rotation that have had their effect.
    pub rotation: RequestHistory,
}

impl Credential {
    /// The annotations of the User's Secret.
    pub fn annotations(&self) -> BTreeMap<String, String> {
        let salt = (names::SALT_ANNOTATION.to_owned(), self.salt.clone());
        self.rotation.rotation_annotations().into_iter().chain([salt]).collect()
    }
}

/// Without the password.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("rotation", &self.rotation).finish_non_exhaustive()
    }
}

/// Determines the credential: `chosen` is the password that the spec refers to, `present` the User's Secret. Without
/// either, the password is generated.
pub fn determine(user: &User, chosen: Option<String>, present: Option<&Secret>, entropy: &Entropy) -> Credential {
    let requested = user.annotations().get(names::ROTATE_ANNOTATION).map(String::as_str);
    let annotation = |name: &str| present.and_then(|secret| secret.annotations().get(name)).cloned();
    let rotated = present.map_or_default(RequestHistory::of_rotations);
    let present_password = present.and_then(|secret| text_of(secret, PASSWORD)).filter(|text| check(text).is_ok());
    let password = match (chosen, &present_password) {
        (Some(chosen), _) => chosen,
        (None, Some(present)) if !rotated.is_new(requested) => present.clone(),
        (None, _) => generate(&entropy.password),
    };
    let salt = annotation(names::SALT_ANNOTATION).filter(|_| present_password.as_ref() == Some(&password));
    Credential {
        password,
        salt: salt.unwrap_or_else(|| String::from_utf8_lossy(&salt_like_kafka(&entropy.salt)).into_owned()),
        rotation: rotated.with(requested),
    }
}

/// The password that the spec refers to. `secret` is the Secret with that name, if it exists.
///
/// # Errors
/// Returns a reason and a message for the condition if the Secret or its key is missing, or if the value is not a valid
/// password.
pub fn chosen(source: &SecretKeyRef, secret: Option<&Secret>) -> Result<String, (&'static str, String)> {
    let SecretKeyRef { name, key } = source;
    let refuse = |reason, problem: String| (reason, format!("spec.authentication.password.secretKeyRef: {problem}"));
    let Some(secret) = secret else {
        return Err(refuse("SecretNotFound", format!("Secret {name} does not exist; create it")));
    };
    let Some(password) = text_of(secret, key) else {
        return Err(refuse(
            "InvalidPassword",
            format!("Secret {name} has no key {key}, or its value is not text; correct the Secret or this field"),
        ));
    };
    match check(&password) {
        Ok(()) => Ok(password),
        Err(problem) => {
            Err(refuse("InvalidPassword", format!("key {key} of Secret {name}: {problem}; choose another password")))
        }
    }
}

/// A password from random bytes.
pub fn generate(random: &[u8; 32]) -> String {
    random.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect()
}

/// Checks a password that the user has chosen. Others than these characters would have to be escaped differently in
/// each client's configuration.
///
/// # Errors
/// Fails if the password is empty or too long, or contains a space, a double quote, a backslash or a character that is
/// not printable ASCII. The message never contains the password.
pub fn check(password: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\');
    if password.is_empty() || password.len() > MAX_PASSWORD_LENGTH {
        return Err(format!("the password must have 1 to {MAX_PASSWORD_LENGTH} characters"));
    }
    if password.ends_with('\n') {
        return Err("the password ends with a line break, which echo -n would leave out".into());
    }
    if !password.bytes().all(is_allowed) {
        return Err("the password must consist of ASCII characters without spaces, quotes and backslashes".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    use super::*;

    const FIRST: Entropy = Entropy { password: [7; 32], salt: [1; 32] };
    const SECOND: Entropy = Entropy { password: [8; 32], salt: [2; 32] };

    fn user(rotation: Option<&str>) -> User {
        let yaml = "{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: shop}, spec: {clusterRef: {name: c}, authentication: {type: scram-sha-512}}}";
        let mut user: User = serde_yaml::from_str(yaml).unwrap();
        user.metadata.annotations =
            rotation.map(|value| [(names::ROTATE_ANNOTATION.to_owned(), value.to_owned())].into());
        user
    }

    /// The Secret that the operator writes for a credential.
    fn secret(credential: &Credential) -> Secret {
        Secret {
            metadata: ObjectMeta { annotations: Some(credential.annotations()), ..ObjectMeta::default() },
            data: Some([(PASSWORD.to_owned(), ByteString(credential.password.clone().into_bytes()))].into()),
            ..Secret::default()
        }
    }

    #[test]
    fn a_password_is_generated_once() {
        let first = determine(&user(None), None, None, &FIRST);
        assert_eq!((first.password.len(), check(&first.password)), (32, Ok(())));
        assert_eq!(determine(&user(None), None, Some(&secret(&first)), &SECOND), first);
        assert_ne!(determine(&user(None), None, None, &SECOND).password, first.password);
    }

    #[test]
    fn each_new_value_of_the_annotation_rotates_the_password_once() {
        let first = determine(&user(None), None, None, &FIRST);
        let rotated = determine(&user(Some("1")), None, Some(&secret(&first)), &SECOND);
        assert!(rotated.password != first.password && rotated.salt != first.salt);
        assert_eq!(determine(&user(Some("1")), None, Some(&secret(&rotated)), &FIRST), rotated);
        // Without the annotation, the Secret remembers it.
        assert_eq!(determine(&user(None), None, Some(&secret(&rotated)), &FIRST), rotated);
        assert_eq!(determine(&user(Some("2")), None, Some(&secret(&rotated)), &FIRST).password, first.password);
        let again = determine(&user(Some("2")), None, Some(&secret(&rotated)), &FIRST);
        assert_eq!(determine(&user(Some("1")), None, Some(&secret(&again)), &SECOND), again, "a revert");
        // A new User with the annotation has a new password anyway.
        let new = determine(&user(Some("1")), None, None, &FIRST);
        assert_eq!(determine(&user(Some("1")), None, Some(&secret(&new)), &SECOND), new);
    }

    #[test]
    fn a_chosen_password_replaces_the_present_one_and_gets_a_new_salt() {
        let first = determine(&user(None), None, None, &FIRST);
        let chosen = determine(&user(Some("1")), Some("hunter2".into()), Some(&secret(&first)), &SECOND);
        assert_eq!(chosen.password, "hunter2");
        assert_ne!(chosen.salt, first.salt);
        assert_eq!(
            determine(&user(Some("2")), Some("hunter2".into()), Some(&secret(&chosen)), &FIRST).salt,
            chosen.salt
        );
    }

    #[test]
    fn a_damaged_secret_gets_a_new_password_and_no_password_is_printed() {
        let first = determine(&user(None), None, None, &FIRST);
        let damaged = secret(&Credential { password: String::new(), ..first.clone() });
        let repaired = determine(&user(None), None, Some(&damaged), &SECOND);
        assert_eq!(check(&repaired.password), Ok(()));
        assert!(!format!("{first:?}").contains(&first.password));
    }

    #[test]
    fn passwords_that_clients_would_read_differently_are_refused() {
        for good in ["x", "p!a#s$s'w=o,r;d", &"x".repeat(256)] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", "with space", "quo\"te", "back\\slash", "é", "tab\t", &"x".repeat(257)] {
            assert!(check(bad).is_err(), "{bad}");
        }
        assert!(check("secret\n").unwrap_err().contains("echo -n"));
    }
}
