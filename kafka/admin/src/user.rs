// SPDX-License-Identifier: Apache-2.0
//! Users with SCRAM credentials. Accounts with certificates or tokens are not stored in the cluster.

use std::fmt;

use odradek_client::Client;
use odradek_security::sasl::{MIN_ITERATIONS, ScramCredential, ScramMechanism, salt_like_kafka};
use odradek_wire::messages::{CredentialInfo, ScramCredentialUpsertion};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::error::Error;

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct User {
    /// Name of the user. Its principal in ACLs is `User:` and this name.
    pub name: String,
    /// The SASL mechanisms for which it has a credential, such as `SCRAM-SHA-512`.
    pub mechanisms: Vec<String>,
}

impl User {
    fn new(name: String, mechanisms: &[ScramMechanism]) -> Self {
        Self { name, mechanisms: mechanisms.iter().map(|mechanism| mechanism.name().to_owned()).collect() }
    }
}

fn mechanisms(credentials: &[CredentialInfo]) -> Vec<ScramMechanism> {
    let has = |mechanism: &ScramMechanism| credentials.iter().any(|credential| credential.mechanism == mechanism.id());
    ScramMechanism::ALL.into_iter().filter(has).collect()
}

/// All users, ordered by name. Needs Describe on the cluster.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject the request, for example because the account may not describe the
/// cluster.
pub async fn list(client: &mut Client) -> Result<Vec<User>, Error> {
    let users = client.users().await?.into_iter();
    Ok(users.map(|(name, credentials)| User::new(name, &mechanisms(&credentials))).collect())
}

/// One user.
///
/// # Errors
/// Fails if the name is invalid, the user does not exist, no broker can be reached, or the account may not describe the
/// cluster.
pub async fn describe(client: &mut Client, name: &str) -> Result<User, Error> {
    check_name(name)?;
    Ok(User::new(name.to_owned(), &mechanisms(&client.credentials(name).await?)))
}

/// The password of a user. The brokers get only a salted hash of it.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    /// Name of the user.
    pub name: String,
    /// The password; not empty.
    pub password: String,
}

/// Without the password.
impl fmt::Debug for NewPassword {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("NewPassword").field("name", &self.name).finish_non_exhaustive()
    }
}

impl NewPassword {
    fn check(&self) -> Result<(), Error> {
        check_name(&self.name)?;
        if self.password.is_empty() {
            return Err(Error::invalid("password", "the password is empty"));
        }
        Ok(())
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    ScramCredential::check_user(name).map_err(|error| Error::invalid("name", error))
}

/// Creates a user with credentials for both SCRAM mechanisms, since a listener may offer either.
///
/// # Errors
/// Returns [`Error::Conflict`] if the user already exists. Also fails if the name is invalid, the password is empty, or
/// the brokers cannot be reached or reject a request.
pub async fn create(client: &mut Client, new: &NewPassword) -> Result<User, Error> {
    new.check()?;
    match describe(client, &new.name).await {
        Err(error) if error.is_not_found() => store(client, new, &ScramMechanism::ALL).await,
        Err(error) => Err(error),
        Ok(User { name, .. }) => {
            let command = password_command(&name);
            Err(Error::Conflict(format!("user {name} exists already; `{command}` changes its password")))
        }
    }
}

/// Replaces all credentials of an existing user, so that the old password works with no mechanism. Open connections
/// stay open.
///
/// # Errors
/// Fails if the name is invalid, the password is empty, the user does not exist, or the brokers cannot be reached or
/// reject a request.
pub async fn set_password(client: &mut Client, new: &NewPassword) -> Result<User, Error> {
    new.check()?;
    let existing = mechanisms(&client.credentials(&new.name).await?);
    store(client, new, &existing).await
}

async fn store(client: &mut Client, new: &NewPassword, mechanisms: &[ScramMechanism]) -> Result<User, Error> {
    for mechanism in mechanisms {
        let mut random = [0; 32];
        getrandom::fill(&mut random)
            .map_err(|error| Error::Conflict(format!("the system has no random numbers for a salt: {error}")))?;
        let salt = salt_like_kafka(&random);
        let credential = ScramCredentialUpsertion {
            name: new.name.as_str().into(),
            mechanism: mechanism.id(),
            iterations: MIN_ITERATIONS.cast_signed(),
            salted_password: mechanism.salted_password(new.password.as_bytes(), &salt, MIN_ITERATIONS).into(),
            salt: salt.into(),
        };
        client.set_credential(credential).await?;
    }
    Ok(User::new(new.name.clone(), mechanisms))
}

/// Deletes all credentials of a user. Its ACLs, its quotas and its open connections stay.
///
/// # Errors
/// Fails if the name is invalid, the user does not exist, or the brokers cannot be reached or reject a request. Some of
/// the credentials may have been deleted.
pub async fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    check_name(name)?;
    for credential in client.credentials(name).await? {
        client.delete_credential(name, credential.mechanism).await?;
    }
    Ok(())
}

/// The command that creates a user. It asks for the password.
pub fn create_command(name: &str) -> Command {
    Command::new("user create").argument(name)
}

/// The command that changes a password. It asks for the password.
pub fn password_command(name: &str) -> Command {
    Command::new("user password").argument(name)
}

/// The command that deletes a user, after a confirmation.
pub fn delete_command(name: &str) -> Command {
    Command::new("user delete").argument(name)
}
