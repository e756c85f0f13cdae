// SPDX-License-Identifier: Apache-2.0
//! A sorted map with paths as keys. It compares their bytes, because comparing them component by component, as `Path` does,
//! took a sixth of the time of a simulation.
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub(super) struct PathMap<V>(BTreeMap<OsString, V>);

/// Returns the same bytes for equal paths, such as `a/b`, `a//b` and `a/./b/`.
fn normalize(path: &Path) -> Cow<'_, OsStr> {
    let is_normal =
        path.to_str().is_some_and(|text| !text.ends_with('/') && !text.contains("//") && !text.contains("/."));
    if is_normal { path.as_os_str().into() } else { path.components().collect::<PathBuf>().into_os_string().into() }
}

impl<V> PathMap<V> {
    pub(super) fn get(&self, path: &Path) -> Option<&V> {
        self.0.get(&*normalize(path))
    }

    pub(super) fn contains_key(&self, path: &Path) -> bool {
        self.get(path).is_some()
    }

    pub(super) fn insert(&mut self, path: &Path, value: V) {
        self.0.insert(normalize(path).into_owned(), value);
    }

    pub(super) fn remove(&mut self, path: &Path) -> Option<V> {
        self.0.remove(&*normalize(path))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Path, &V)> {
        self.0.iter().map(|(path, value)| (Path::new(path), value))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.values()
    }

    /// The entry at `root` and the entries below it. A directory comes before its contents.
    pub(super) fn subtree(&self, root: &Path) -> impl Iterator<Item = (&Path, &V)> {
        let root = normalize(root);
        let prefix = Path::new(&root).join("").into_os_string();
        // The prefix of `/` is `/` itself.
        let own = self.0.get_key_value(&*root).filter(|_| prefix != root);
        let below = self.0.range(prefix.clone()..);
        let below = below.take_while(move |(path, _)| path.as_encoded_bytes().starts_with(prefix.as_encoded_bytes()));
        own.into_iter().chain(below).map(|(path, value)| (Path::new(path), value))
    }
}

impl<V> Default for PathMap<V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<V> FromIterator<(PathBuf, V)> for PathMap<V> {
    fn from_iter<I: IntoIterator<Item = (PathBuf, V)>>(entries: I) -> Self {
        Self(entries.into_iter().map(|(path, value)| (normalize(&path).into_owned(), value)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtree_excludes_siblings_whose_names_begin_alike() {
        let map: PathMap<()> = ["/", "/a", "/a-1", "/a.b/c", "/a//b/", "/a/b/.c", "/a0"]
            .map(|path| (path.into(), ()))
            .into_iter()
            .collect();
        let subtree = |root| map.subtree(Path::new(root)).map(|(path, ())| path.to_str().unwrap()).collect::<Vec<_>>();
        assert_eq!(subtree("/a/."), ["/a", "/a/b", "/a/b/.c"]);
        assert_eq!(subtree("/").len(), 7);
    }
}
