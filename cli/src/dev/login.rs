// SPDX-License-Identifier: Apache-2.0
//! Name and password of the user that `odradek dev` creates for SASL. A password on the command line is visible to all
//! users of the machine, so it can also come from a file or the environment.
use std::ffi::OsString;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;

use crate::output::UsageError;

/// The environment variable with the password.
pub(super) const PASSWORD_VARIABLE: &str = "ODRADEK_DEV_PASSWORD";
/// The user without `--user`, and its password if none is given.
const DEFAULT_USER: &str = "dev";
const DEFAULT_PASSWORD: &str = "dev-secret";
/// Maximum size of a file with a password. A longer one is probably the wrong file.
const MAX_BYTES: u64 = 4096;

#[derive(Debug, Args)]
pub(super) struct LoginOptions {
    /// Name and password of the SASL user to create; by default dev:dev-secret. Other users of this machine can see the
    /// command line: omit the password to use --password-file or ODRADEK_DEV_PASSWORD.
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// File with the password of the user. A trailing newline is ignored.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// Name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Login {
    pub(super) name: String,
    pub(super) password: String,
    /// Whether the password came from a file or the environment, and must not be printed.
    pub(super) is_secret: bool,
}

impl LoginOptions {
    /// Whether an option is given.
    pub(super) fn is_used(&self) -> bool {
        self.user.is_some() || self.password_file.is_some()
    }

    /// Reads the password. `variable` is the value of [`PASSWORD_VARIABLE`].
    pub(super) fn login(&self, variable: Option<OsString>) -> Result<Login> {
        let (name, given) = match self.user.as_deref().map(|user| user.split_once(':').ok_or(user)) {
            Some(Ok((name, password))) => (name, Some(password)),
            Some(Err(name)) => (name, None),
            None => (DEFAULT_USER, None),
        };
        let variable = variable.filter(|value| !value.is_empty());
        let (password, is_secret) = match (given, &self.password_file, variable) {
            (Some(_), Some(_), _) => return refuse("--user has a password already; remove it, or --password-file"),
            (Some(password), None, _) => (password.to_owned(), false),
            (None, Some(path), _) => (read(path)?, true),
            (None, None, Some(value)) => match value.into_string() {
                Ok(password) => (password, true),
                Err(_) => return refuse(&format!("{PASSWORD_VARIABLE} is not UTF-8")),
            },
            (None, None, None) if self.user.is_none() => (DEFAULT_PASSWORD.to_owned(), false),
            (None, None, None) => {
                return refuse(&format!(
                    "--user {name}: no password; use --password-file, the variable {PASSWORD_VARIABLE}, or NAME:PASSWORD"
                ));
            }
        };
        // In the configuration of Java clients both are between quotes.
        let is_quotable =
            |text: &str| !text.is_empty() && !text.contains(['"', '\\']) && !text.contains(char::is_control);
        if !is_quotable(name) || name.contains([',', '=']) {
            return refuse("--user: the name must not be empty or contain quotes, backslashes, commas or `=`");
        }
        if !is_quotable(&password) {
            return refuse("the password must not be empty or contain quotes, backslashes or control characters");
        }
        Ok(Login { name: name.to_owned(), password, is_secret })
    }
}

fn refuse<T>(problem: &str) -> Result<T> {
    Err(UsageError(problem.to_owned()).into())
}

/// The content of the file, without the line end after the password.
fn read(path: &Path) -> Result<String> {
    let failed = || format!("--password-file {}", path.display());
    let mut text = String::new();
    // Also for pipes, such as those of `<(pass kafka)`.
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_string(&mut text))
        .with_context(failed)?;
    if text.len() as u64 > MAX_BYTES {
        return refuse(&format!("{}: longer than {MAX_BYTES} bytes", failed()));
    }
    let line = text.strip_suffix('\n').unwrap_or(&text);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(user: Option<&str>, file: Option<&str>, variable: Option<&str>) -> Result<Login, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        if let Some(content) = file {
            std::fs::write(&path, content).unwrap();
        }
        let options = LoginOptions { user: user.map(str::to_owned), password_file: file.map(|_| path) };
        options.login(variable.map(Into::into)).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn the_password_is_on_the_command_line_in_a_file_or_in_the_environment() {
        for (user, file, variable, name, password, is_secret) in [
            (None, None, None, "dev", "dev-secret", false),
            (Some("alice:a:b"), None, Some("other"), "alice", "a:b", false),
            (Some("alice"), Some("pass word=\r\n"), Some("other"), "alice", "pass word=", true),
            (Some("alice"), None, Some("from the environment"), "alice", "from the environment", true),
            (None, Some("secret"), None, "dev", "secret", true),
            (None, None, Some(""), "dev", "dev-secret", false),
        ] {
            let expected = Login { name: name.to_owned(), password: password.to_owned(), is_secret };
            assert_eq!(login(user, file, variable), Ok(expected), "{user:?} {file:?} {variable:?}");
        }
    }

    #[test]
    fn errors_name_what_is_missing_and_no_password() {
        let long = "x".repeat(5000);
        for (user, file, variable, expected) in [
            (Some("alice"), None, None, "ODRADEK_DEV_PASSWORD"),
            (Some("alice:secret"), Some("secret"), None, "already"),
            (Some("a=b:secret"), None, None, "the name"),
            (Some("alice:"), None, None, "empty"),
            (Some("alice"), Some("secret\nsecret"), None, "control characters"),
            (Some("alice"), Some("\n"), None, "empty"),
            (Some("alice"), Some(&*long), None, "4096 bytes"),
        ] {
            let error = login(user, file, variable).unwrap_err();
            // More letters than the random part of the temporary path has.
            let shows_password = error.contains("secret") || error.contains(&long[..16]);
            assert!(error.contains(expected) && !shows_password, "{error}");
        }
        let missing = LoginOptions { user: None, password_file: Some("/no/such/file".into()) };
        let error = format!("{:#}", missing.login(None).unwrap_err());
        assert!(error.contains("--password-file /no/such/file: No such file"), "{error}");
    }
}
