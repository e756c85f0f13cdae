// SPDX-License-Identifier: Apache-2.0
//! Changes of SCRAM credentials, with the rules of `ScramControlManager.alterCredentials`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use odradek_security::sasl::{InvalidCredential, ScramCredential, ScramMechanism};
use thiserror::Error;

use super::capacity::{CapacityError, Headroom};
use super::{ControllerSettings, Decision};
use crate::image::scram_credential_record;
use crate::records::RemoveScramCredentialRecord;
use crate::{Image, Record};

/// Maximum number of changes per request. Their records, of up to 3 KiB each, fit into one batch
/// ([`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES)).
const MAX_CREDENTIAL_CHANGES: usize = 5000;

/// The change of one credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScramCredentialChange {
    /// The user's name.
    pub user: String,
    /// The mechanism; `None` if the client's number is unknown.
    pub mechanism: Option<ScramMechanism>,
    /// The new credential; `None` deletes it.
    pub credential: Option<ScramCredential>,
}

/// Changes SCRAM credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterScramCredentials {
    /// Deletions come first.
    pub changes: Vec<ScramCredentialChange>,
}

/// Why the credentials of a user were not changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AlterScramCredentialsError {
    /// `DUPLICATE_RESOURCE`, 92. Also for different mechanisms, as in Kafka.
    #[error("A user credential cannot be altered twice in the same request")]
    Duplicate,
    /// `UNSUPPORTED_SASL_MECHANISM`, 33.
    #[error("Unknown SCRAM mechanism")]
    UnknownMechanism,
    /// `RESOURCE_NOT_FOUND`, 91.
    #[error("Attempt to delete a user credential that does not exist")]
    NotFound,
    /// `UNACCEPTABLE_CREDENTIAL`, 93.
    #[error("{0}")]
    Invalid(#[from] InvalidCredential),
    /// `INVALID_REQUEST`, 42.
    #[error("more than {MAX_CREDENTIAL_CHANGES} changes in one request")]
    TooMany,
    /// `POLICY_VIOLATION`, 44.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

/// The outcome for each user, by name.
pub(super) type AlterScramCredentialsReply = Vec<(String, Result<(), AlterScramCredentialsError>)>;

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterScramCredentials,
) -> Decision<AlterScramCredentialsReply> {
    let too_many = command.changes.len() > MAX_CREDENTIAL_CHANGES;
    let mut outcomes: BTreeMap<&str, Result<Option<Record>, AlterScramCredentialsError>> = BTreeMap::new();
    for change in &command.changes {
        match outcomes.entry(&change.user) {
            Entry::Vacant(entry) => {
                entry.insert(if too_many { Err(AlterScramCredentialsError::TooMany) } else { validate(image, change) });
            }
            // The first error of a user remains.
            Entry::Occupied(mut entry) if entry.get().is_ok() => {
                *entry.get_mut() = Err(AlterScramCredentialsError::Duplicate);
            }
            Entry::Occupied(_) => {}
        }
    }
    let mut records = Vec::new();
    let mut headroom = Headroom::new(image, settings);
    let mut take = |record: Option<Record>| {
        headroom.take_with_reserve(record.as_slice())?;
        records.extend(record);
        Ok(())
    };
    let reply = outcomes.into_iter().map(|(user, outcome)| (user.to_owned(), outcome.and_then(&mut take))).collect();
    Decision { records, reply }
}

/// The record of a valid change; `None` if the user has the same credential already. The operator sets each credential
/// again and again, since it cannot read them.
fn validate(image: &Image, change: &ScramCredentialChange) -> Result<Option<Record>, AlterScramCredentialsError> {
    let user = &change.user;
    // A deletion skips the length check, so a name that is too long gets the same error as any unknown user.
    if change.credential.is_some() || user.is_empty() {
        ScramCredential::check_user(user)?;
    }
    let mechanism = change.mechanism.ok_or(AlterScramCredentialsError::UnknownMechanism)?;
    let present = image.scram_credentials(user).and_then(|credentials| credentials.get(&mechanism));
    if let Some(credential) = &change.credential {
        credential.check()?;
        let is_new = present != Some(credential);
        return Ok(is_new.then(|| scram_credential_record(user, mechanism, credential)));
    }
    if present.is_none() {
        return Err(AlterScramCredentialsError::NotFound);
    }
    Ok(Some(RemoveScramCredentialRecord { user: user.clone(), mechanism: i32::from(mechanism.id()) }.into()))
}

#[cfg(test)]
mod tests {
    use odradek_security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS};

    use super::*;
    use crate::{ControllerCommand, ControllerReply, apply, decide};

    const SHA_256: ScramMechanism = ScramMechanism::Sha256;

    fn set(user: &str, mechanism: ScramMechanism, iterations: u32) -> ScramCredentialChange {
        let credential = ScramCredential {
            salt: b"salt".to_vec(),
            stored_key: b"stored".to_vec(),
            server_key: b"server".to_vec(),
            iterations,
        };
        ScramCredentialChange { user: user.to_owned(), mechanism: Some(mechanism), credential: Some(credential) }
    }

    fn delete(user: &str, mechanism: ScramMechanism) -> ScramCredentialChange {
        ScramCredentialChange { user: user.to_owned(), mechanism: Some(mechanism), credential: None }
    }

    /// Executes the command, and returns the outcomes by user.
    fn alter(
        image: &mut Image,
        changes: Vec<ScramCredentialChange>,
    ) -> Vec<(String, Result<(), AlterScramCredentialsError>)> {
        let command = ControllerCommand::AlterScramCredentials(AlterScramCredentials { changes });
        let decision = decide(image, &ControllerSettings::default(), &command, 0);
        for record in &decision.records {
            *image = apply(image, 1, record).expect("records are valid");
        }
        match decision.reply {
            ControllerReply::AlterScramCredentials(outcomes) => outcomes,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn credentials_are_set_replaced_and_deleted() {
        let mut image = Image::empty();
        let ok = |user: &str| (user.to_owned(), Ok(()));
        let changes = vec![set("bob", SHA_256, MIN_ITERATIONS), set("alice", SHA_256, MAX_ITERATIONS)];
        assert_eq!(alter(&mut image, changes), [ok("alice"), ok("bob")]);
        assert_eq!(alter(&mut image, vec![set("bob", ScramMechanism::Sha512, 5000)]), [ok("bob")]);
        assert_eq!(
            alter(&mut image, vec![delete("alice", SHA_256), set("bob", SHA_256, 6000)]),
            [ok("alice"), ok("bob")]
        );
        let users: Vec<_> = image.scram_users().collect();
        let [("bob", credentials)] = users[..] else { panic!("{users:?}") };
        let iterations: Vec<_> = credentials.values().map(|credential| credential.iterations).collect();
        assert_eq!(iterations, [6000, 5000]);
    }

    #[test]
    fn a_credential_that_is_set_again_needs_no_record() {
        let mut image = Image::empty();
        alter(&mut image, vec![set("bob", SHA_256, MIN_ITERATIONS)]);
        let records = |change| {
            let command = ControllerCommand::AlterScramCredentials(AlterScramCredentials { changes: vec![change] });
            let decision = decide(&image, &ControllerSettings::default(), &command, 0);
            let accepted = ControllerReply::AlterScramCredentials(vec![("bob".to_owned(), Ok(()))]);
            assert_eq!(decision.reply, accepted);
            decision.records.len()
        };
        assert_eq!(records(set("bob", SHA_256, MIN_ITERATIONS)), 0);
        assert_eq!(records(set("bob", SHA_256, MIN_ITERATIONS + 1)), 1);
        assert_eq!(records(set("bob", ScramMechanism::Sha512, MIN_ITERATIONS)), 1);
    }

    #[test]
    fn invalid_changes_are_refused_by_user() {
        let mut image = Image::empty();
        alter(&mut image, vec![set("bob", SHA_256, MIN_ITERATIONS), set("eve", SHA_256, MIN_ITERATIONS)]);
        let unknown = ScramCredentialChange { mechanism: None, ..set("mechanism", SHA_256, MIN_ITERATIONS) };
        let changes = vec![
            delete("bob", SHA_256),
            delete("eve", ScramMechanism::Sha512),
            set("bob", SHA_256, MIN_ITERATIONS),
            set("bob", SHA_256, MIN_ITERATIONS),
            set("eve", SHA_256, MIN_ITERATIONS),
            set("few", SHA_256, MIN_ITERATIONS - 1),
            set("many", SHA_256, MAX_ITERATIONS + 1),
            set("twice", SHA_256, MIN_ITERATIONS),
            set("twice", ScramMechanism::Sha512, MIN_ITERATIONS),
            set("", SHA_256, MIN_ITERATIONS),
            unknown,
            set("valid", SHA_256, MIN_ITERATIONS),
        ];
        let outcomes = alter(&mut image, changes);
        let errors: Vec<_> = outcomes.iter().map(|(user, outcome)| (user.as_str(), outcome.clone().err())).collect();
        let invalid = |error| Some(AlterScramCredentialsError::Invalid(error));
        assert_eq!(
            errors,
            [
                ("", invalid(InvalidCredential::EmptyUserName)),
                ("bob", Some(AlterScramCredentialsError::Duplicate)),
                ("eve", Some(AlterScramCredentialsError::NotFound)),
                ("few", invalid(InvalidCredential::TooFewIterations)),
                ("many", invalid(InvalidCredential::TooManyIterations)),
                ("mechanism", Some(AlterScramCredentialsError::UnknownMechanism)),
                ("twice", Some(AlterScramCredentialsError::Duplicate)),
                ("valid", None),
            ]
        );
        let users: Vec<_> = image.scram_users().map(|(user, _)| user).collect();
        assert_eq!(users, ["bob", "eve", "valid"]);
        let changes =
            (0..=MAX_CREDENTIAL_CHANGES).map(|user| set(&user.to_string(), SHA_256, MIN_ITERATIONS)).collect();
        let outcomes = alter(&mut image, changes);
        assert!(outcomes.iter().all(|(_, outcome)| *outcome == Err(AlterScramCredentialsError::TooMany)));
    }

    #[test]
    fn a_command_does_not_print_its_credentials() {
        let command = AlterScramCredentials { changes: vec![set("bob", SHA_256, MIN_ITERATIONS)] };
        assert!(!format!("{command:?}").contains("115"), "no bytes of the credential are printed");
    }
}
