// SPDX-License-Identifier: Apache-2.0
//! Unpacks a file of `odradek support-bundle` as its recipient would, and searches it for secrets.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::Value;

/// The files of a bundle.
#[derive(Debug)]
pub struct SupportBundle {
    /// The text of each file, by its path below the bundle's directory.
    pub files: BTreeMap<String, String>,
}

impl SupportBundle {
    /// Unpacks a bundle with `tar`.
    pub fn unpack(archive: &Path) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let output = Command::new("tar").arg("-xvzf").arg(archive).arg("-C").arg(folder.path()).output()?;
        ensure!(output.status.success(), "tar: {}", String::from_utf8_lossy(&output.stderr));
        let mut files = BTreeMap::new();
        for path in String::from_utf8(output.stdout)?.lines() {
            let (_, below) = path.split_once('/').context("all files are in one directory")?;
            files.insert(below.to_owned(), std::fs::read_to_string(folder.path().join(path))?);
        }
        Ok(Self { files })
    }

    /// The text of a file. The error of a missing one quotes the bundle's summary.
    pub fn text(&self, path: &str) -> Result<&str> {
        let summary = || self.files.get("summary.json").map_or("", String::as_str);
        self.files.get(path).map(String::as_str).with_context(|| format!("the bundle has no {path}: {}", summary()))
    }

    /// The content of a JSON file.
    pub fn json(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_str(self.text(path)?)?)
    }

    /// Fails if a file or its name contains the secret, either as it is or anywhere within a text in base64.
    pub fn check_absent(&self, secret: &str) -> Result<()> {
        ensure!(secret.len() >= 8, "{secret:?} is too short for a search");
        let mut forms = vec![secret.to_owned()];
        // Whichever byte of a group the secret begins at, one of its first three bytes begins a group.
        for skipped in 0..3 {
            let rest = &secret.as_bytes()[skipped..];
            let groups = &rest[..rest.len() / 3 * 3];
            forms.extend([BASE64_STANDARD_NO_PAD.encode(groups), BASE64_URL_SAFE_NO_PAD.encode(groups)]);
        }
        for (path, text) in &self.files {
            for line in text.lines().chain([path.as_str()]) {
                ensure!(!forms.iter().any(|form| line.contains(form)), "{path} contains {secret:?}: {line}");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_a_secret_at_each_position_in_base64() {
        for user in ["a", "ab", "abc"] {
            let text = BASE64_STANDARD_NO_PAD.encode(format!("{user}:planted-password"));
            let bundle = SupportBundle { files: [("log.txt".to_owned(), text)].into() };
            assert!(bundle.check_absent("planted-password").is_err() && bundle.check_absent("other-password").is_ok());
        }
    }
}
