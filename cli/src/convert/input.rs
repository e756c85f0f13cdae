// SPDX-License-Identifier: Apache-2.0
//! Reads the files that `odradek convert` is given, up to a total size.
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use odradek_convert::strimzi::{File, MAX_BYTES};

use crate::manifest_files;

/// The name of the standard input among the paths.
const STANDARD_INPUT: &str = "-";

/// Reads files, folders with their subfolders, and the standard input, which is the default.
pub(super) fn read(paths: &[PathBuf]) -> Result<Vec<File>> {
    let mut remaining = MAX_BYTES;
    if paths.is_empty() {
        ensure!(
            !io::stdin().is_terminal(),
            "name files or folders with Strimzi's resources, or pipe them into the command"
        );
        return read(&[STANDARD_INPUT.into()]);
    }
    let mut files = Vec::new();
    for path in paths {
        if path == Path::new(STANDARD_INPUT) {
            files.push(read_file("standard input".to_owned(), Ok(io::stdin()), &mut remaining)?);
            continue;
        }
        for path in manifest_files::find(path, &["yaml", "yml", "json"])? {
            files.push(read_file(path.display().to_string(), std::fs::File::open(&path), &mut remaining)?);
        }
    }
    Ok(files)
}

fn read_file(name: String, source: io::Result<impl Read>, remaining: &mut usize) -> Result<File> {
    let mut bytes = Vec::new();
    let read = source.and_then(|source| source.take(*remaining as u64 + 1).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {name}"))?;
    ensure!(bytes.len() <= *remaining, "{name}: the input exceeds {} MiB; convert it in parts", MAX_BYTES >> 20);
    *remaining -= bytes.len();
    let text = String::from_utf8(bytes).ok().with_context(|| format!("{name} is not UTF-8; change its encoding"))?;
    Ok(File { name, text })
}
