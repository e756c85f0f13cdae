// SPDX-License-Identifier: Apache-2.0
//! A profile is a file for `--command-config` in the user's configuration folder.
use std::path::{Path, PathBuf};

/// Finds the file of a profile.
pub(super) fn find(name: &str) -> Result<PathBuf, String> {
    if name.is_empty() || !name.chars().all(|character| character.is_alphanumeric() || "._-".contains(character)) {
        return Err(
            "expected a name of letters, digits, dots, hyphens and underscores; --command-config takes a path".into()
        );
    }
    let base = user_folder("XDG_CONFIG_HOME", ".config");
    let folder = base.ok_or("neither XDG_CONFIG_HOME nor HOME is set")?.join("odradek/profiles");
    let path = folder.join(format!("{name}.properties"));
    if path.exists() {
        return Ok(path);
    }
    let others = names(&folder).join(", ");
    let others = if others.is_empty() { others } else { format!(", or choose one of: {others}") };
    Err(format!("no such profile; write bootstrap.servers=HOST:PORT into {}{others}", path.display()))
}

/// The folder that an XDG variable names, or else its default below the home directory.
pub(super) fn user_folder(name: &str, default: &str) -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable(name).or_else(|| Some(variable("HOME")?.join(default)))
}

fn names(folder: &Path) -> Vec<String> {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<_> =
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".properties")?.to_owned())).collect();
    names.sort();
    names
}
