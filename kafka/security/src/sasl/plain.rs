// SPDX-License-Identifier: Apache-2.0
//! PLAIN (RFC 4616): user and password in clear text.

use super::{ScramCredential, ScramCredentials};

/// The user of a message, if the password has been correct before. That takes microseconds.
pub(super) fn authenticate_again(message: &[u8], users: &dyn ScramCredentials) -> Option<String> {
    let (user, password) = parse(message).ok()?;
    users.password_checker().is_remembered(user, password, users).then(|| user.to_owned())
}

/// Checks a message. Returns the user.
///
/// # Errors
/// Returns the reason as text if the message is invalid, the user is unknown, or the password is wrong.
pub(super) fn authenticate(message: &[u8], users: &dyn ScramCredentials) -> Result<String, String> {
    let (user, password) = parse(message)?;
    users.password_checker().check(user, password, users)?;
    Ok(user.to_owned())
}

/// The user that a message names.
pub(super) fn user(message: &[u8]) -> Option<String> {
    parse(message).ok().map(|(user, _)| user.to_owned())
}

/// User and password of a message: authorisation id, user and password, separated by NUL.
fn parse(message: &[u8]) -> Result<(&str, &str), String> {
    let text = std::str::from_utf8(message).map_err(|_| "the token is not a text")?;
    let parts: Vec<&str> = text.splitn(4, '\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        return Err("malformed PLAIN token".to_owned());
    };
    ScramCredential::check_user(user).map_err(|error| error.to_string())?;
    if password.is_empty() {
        return Err(format!("user {user:?} sent no password"));
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err(format!("user {user:?} asked for another identity"));
    }
    Ok((user, password))
}
