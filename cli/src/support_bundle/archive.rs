// SPDX-License-Identifier: Apache-2.0
//! Writes a bundle as a compressed tar archive. Every text passes the redactor here, so no part can bypass it.
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::collector::{Collected, Content, Missing};

/// The content of `summary.json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    created: String,
    /// The version of this program.
    command_version: &'static str,
    pub(super) missing: Vec<Missing>,
    /// All other files in the bundle.
    pub(super) files: Vec<String>,
}

/// A bundle that is not written yet. Dropping it leaves no file behind.
pub(super) struct Archive {
    /// Only its owner can read it.
    temporary: NamedTempFile,
    path: PathBuf,
    /// The directory that unpacking creates.
    directory: String,
}

impl Archive {
    /// Fails before anything is collected if the file exists or cannot be created.
    pub(super) fn create(path: &Path, directory: String) -> Result<Self> {
        ensure!(path.symlink_metadata().is_err(), "{} exists already; choose another --file", path.display());
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let temporary = tempfile::Builder::new().prefix(".odradek-support-").tempfile_in(parent);
        let temporary = temporary.with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { temporary, path: path.to_owned(), directory })
    }

    /// Returns the redacted summary, and the size of the file.
    pub(super) fn write(self, collected: Collected) -> Result<(Summary, u64)> {
        let failure = || format!("cannot write {}", self.path.display());
        let summary = write_files(self.temporary.as_file(), &self.directory, collected).with_context(failure)?;
        let file = self.temporary.persist_noclobber(&self.path).with_context(failure)?;
        Ok((summary, file.metadata()?.len()))
    }
}

fn write_files(file: &File, directory: &str, Collected { files, missing, redactor }: Collected) -> Result<Summary> {
    let now = jiff::Timestamp::now();
    let redact = |one: Missing| Missing { part: redactor.text(&one.part), reason: redactor.text(&one.reason) };
    let mut summary = Summary {
        created: format!("{now:.0}"),
        command_version: env!("CARGO_PKG_VERSION"),
        missing: missing.into_iter().map(redact).collect(),
        files: Vec::new(),
    };
    let mut tar = tar::Builder::new(GzEncoder::new(file, flate2::Compression::default()));
    let mut append = |path: &str, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.as_second().unsigned_abs());
        tar.append_data(&mut header, format!("{directory}/{path}"), text.as_bytes())
    };
    for (path, content) in files {
        let text = match content {
            Content::Text(text) => redactor.text(&text),
            Content::Json(text) => match serde_json::from_str::<Value>(&text) {
                Ok(json) => format!("{:#}\n", redactor.json(json)),
                // The parser limits the depth of nesting, and one such object must not cost the whole bundle.
                Err(_) => redactor.text(&text),
            },
        };
        let path = redactor.text(&path);
        append(&path, &text)?;
        summary.files.push(path);
    }
    append("summary.json", &(serde_json::to_string_pretty(&summary)? + "\n"))?;
    tar.into_inner()?.finish()?.sync_all()?;
    Ok(summary)
}
