// SPDX-License-Identifier: Apache-2.0
//! A profile is a file for `--command-config` in the user's configuration folder. Another file there names the selected
//! profile, which commands use if no option or variable chooses a cluster.
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow};

/// Checks the name of a profile, which becomes a part of a file name.
pub(crate) fn parse_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || !name.chars().all(|character| character.is_alphanumeric() || "._-".contains(character)) {
        return Err("expected a name of letters, digits, dots, hyphens and underscores; --command-config takes a path");
    }
    Ok(name.to_owned())
}

/// The file of a profile, which need not exist.
pub(crate) fn path(name: &str) -> Result<PathBuf> {
    Ok(folder()?.join(format!("profiles/{name}.properties")))
}

/// Finds the file of a profile.
pub(crate) fn find(name: &str) -> Result<PathBuf, String> {
    let path = path(&parse_name(name)?).map_err(|error| error.to_string())?;
    if path.exists() {
        return Ok(path);
    }
    let others = names().unwrap_or_default().join(", ");
    let others = if others.is_empty() { others } else { format!(", or choose one of: {others}") };
    Err(format!("there is no profile {name}; create it with `odradek profile create {name}`{others}"))
}

/// The names of all profiles, in order.
pub(crate) fn names() -> Result<Vec<String>> {
    let folder = folder()?.join("profiles");
    let files = match std::fs::read_dir(&folder).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        files => files.with_context(|| format!("cannot list {}", folder.display()))?,
    };
    let name = |file: &std::fs::DirEntry| Some(file.file_name().to_str()?.strip_suffix(".properties")?.to_owned());
    let mut names: Vec<_> = files.iter().filter_map(name).collect();
    names.sort();
    Ok(names)
}

/// The name of the selected profile, which may have been deleted by hand.
pub(crate) fn selected() -> Result<Option<String>> {
    let Ok(path) = selection_path() else { return Ok(None) };
    match std::fs::read_to_string(&path) {
        Ok(name) => Ok(Some(name.trim().to_owned())),
        // The home directory of a container's user often is a file, or belongs to another user.
        Err(_) if !path.exists() => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// The file of the selected profile. A missing file is an error, since a command must not fall back to another cluster.
pub(super) fn selected_path() -> Result<Option<PathBuf>> {
    let advice = "`odradek profile use` selects another one";
    selected()?
        .map(|name| find(&name).map_err(|_| anyhow!("the selected profile {name} does not exist; {advice}")))
        .transpose()
}

/// Selects a profile, or none.
pub(crate) fn select(name: Option<&str>) -> Result<()> {
    let path = selection_path()?;
    let outcome = match name {
        Some(name) => write_private(&path, &format!("{name}\n"), true),
        None if path.exists() => std::fs::remove_file(&path),
        None => Ok(()),
    };
    outcome.with_context(|| format!("cannot change {}", path.display()))
}

/// Writes a file that only this user can read. Other commands see either the old or the complete new content.
pub(crate) fn write_private(path: &Path, content: &str, overwrite: bool) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    // A temporary file has the mode 0600.
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(content.as_bytes())?;
    file.as_file().sync_all()?;
    let persisted = if overwrite { file.persist(path) } else { file.persist_noclobber(path) };
    persisted.map(drop).map_err(|failure| failure.error)
}

fn selection_path() -> Result<PathBuf> {
    Ok(folder()?.join("selected-profile"))
}

fn folder() -> Result<PathBuf> {
    Ok(user_folder("XDG_CONFIG_HOME", ".config").context("neither XDG_CONFIG_HOME nor HOME is set")?.join("odradek"))
}

/// The folder that an XDG variable names, or else its default below the home directory.
pub(super) fn user_folder(name: &str, default: &str) -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable(name).or_else(|| Some(variable("HOME")?.join(default)))
}
