// SPDX-License-Identifier: Apache-2.0
//! Checks of the documentation: links, the index, and the sizes of the first pages, of pictures and of `make help`.
//! Must not read the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::SourceFile;

/// A visitor reads the README to its end.
const MAX_README_LINES: usize = 100;
/// Pages that a newcomer reads in one go, each with the number of words that it stays under.
const WORD_LIMITS: [(&str, usize); 2] = [("ARCHITECTURE.md", 2_500), ("CHANGELOG.md", 1_000)];
/// `make help` fits on one screen.
const MAX_HELP_LINES: usize = 25;
const MAX_HELP_COLUMNS: usize = 100;
/// Of all pictures together. Each renewal adds as much to the history.
const MAX_PICTURE_BYTES: u64 = 1_000_000;

/// Links in Markdown, and paths of pages in any file, whose file or heading does not exist. `sizes` has all files.
pub fn broken_links(files: &[SourceFile], sizes: &BTreeMap<String, u64>) -> Vec<String> {
    let anchors: BTreeMap<_, _> = pages(files).map(|page| (page.path.as_str(), anchors(page))).collect();
    let exists = |target: &str| match target.split_once('#') {
        Some((path, anchor)) => anchors.get(path).is_some_and(|known| anchor.is_empty() || known.contains(anchor)),
        None => sizes.contains_key(target) || sizes.keys().any(|path| Path::new(path).starts_with(target)),
    };
    // The tests of this crate invent paths.
    let others = files.iter().filter(|file| !file.path.starts_with("tools/tidy/"));
    let targets = pages(files).map(|page| (page, links(page))).chain(others.map(|file| (file, named_pages(file))));
    let mut complaints = Vec::new();
    for (file, targets) in targets {
        let missing = targets.iter().filter(|target| !exists(target));
        complaints.extend(missing.map(|target| format!("{}: {target} does not exist", file.path)));
    }
    complaints
}

/// Pages that no `README.md` in `docs` links to. The site gets its chapters from those.
pub fn pages_outside_the_index(files: &[SourceFile]) -> Vec<String> {
    let docs = || pages(files).filter(|page| page.path.starts_with("docs/"));
    let listed: BTreeSet<_> = docs().filter(|page| page.path.ends_with("/README.md")).flat_map(links).collect();
    let missing = docs().filter(|page| page.path != "docs/README.md" && !listed.contains(&page.path));
    missing.map(|page| format!("{}: add it to docs/README.md, or to the index of its folder", page.path)).collect()
}

/// A README or pictures above their limit.
pub fn documentation_too_large(files: &[SourceFile], sizes: &BTreeMap<String, u64>) -> Vec<String> {
    let lines = files.iter().find(|file| file.path == "README.md").map_or(0, |file| file.text.lines().count());
    let is_picture = |path: &str| [".png", ".jpg", ".gif", ".webp", ".svg"].iter().any(|ending| path.ends_with(ending));
    let bytes: u64 = sizes.iter().filter(|(path, _)| is_picture(path)).map(|(_, size)| size).sum();
    let readme = (lines > MAX_README_LINES).then(|| format!("README.md: {lines} lines, at most {MAX_README_LINES}"));
    let pictures = (bytes > MAX_PICTURE_BYTES).then(|| format!("pictures: {bytes} bytes, at most {MAX_PICTURE_BYTES}"));
    readme.into_iter().chain(pictures).collect()
}

/// Pages that have reached their limit of words, as `wc -w` counts them.
pub fn pages_too_long(files: &[SourceFile]) -> Vec<String> {
    let complaint = |(path, limit): (&str, usize)| {
        let words = files.iter().find(|file| file.path == path)?.text.split_whitespace().count();
        (words >= limit).then(|| format!("{path}: {words} words, must stay under {limit}: move details to docs/"))
    };
    WORD_LIMITS.into_iter().filter_map(complaint).collect()
}

/// Complains if `help`, the output of `make help`, does not fit on one screen.
pub fn help_too_large(help: &str) -> Vec<String> {
    let lines = help.lines().count();
    let long = (lines > MAX_HELP_LINES).then(|| format!("make help: {lines} lines, at most {MAX_HELP_LINES}"));
    let wide = help.lines().filter(|line| line.chars().count() > MAX_HELP_COLUMNS);
    wide.map(|line| format!("make help: more than {MAX_HELP_COLUMNS} columns: {line}")).chain(long).collect()
}

fn pages(files: &[SourceFile]) -> impl Iterator<Item = &SourceFile> {
    files.iter().filter(|file| Path::new(&file.path).extension().is_some_and(|extension| extension == "md"))
}

fn without_code_blocks(page: &SourceFile) -> String {
    page.text.split("```").step_by(2).collect()
}

/// The anchors of the headings, as GitHub and mdBook derive them.
fn anchors(page: &SourceFile) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    without_code_blocks(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The targets of links and pictures within the repository, as paths from its root.
fn links(page: &SourceFile) -> Vec<String> {
    let prose: String = without_code_blocks(page).split('`').step_by(2).collect();
    let targets = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains(':')).map(|target| resolve(&page.path, target)).collect()
}

fn resolve(page: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{page}{target}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else if part != "." {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Paths of pages in comments, messages and alerts.
fn named_pages(file: &SourceFile) -> Vec<String> {
    let paths = file.text.match_indices("docs/").filter_map(|(start, _)| {
        file.text[start..].split(|c: char| !c.is_ascii_alphanumeric() && !"/.-_#".contains(c)).next()
    });
    paths.filter(|path| path.contains(".md")).map(|path| path.trim_end_matches('.').to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_files_and_headings_are_found() {
        let complaints = |path: &str, text: &str| {
            let files = [SourceFile::new("docs/a.md", "## 1. The `x`\n```\n# code\n```"), SourceFile::new(path, text)];
            broken_links(&files, &[("docs/a.md".into(), 0), ("docs/images/a.png".into(), 0)].into()).len()
        };
        for good in ["[a](../a.md#1-the-x)", "![a](../images/a.png)", "[a](../images)", "# B\n[b](#b)", "`[a](b)`"] {
            assert_eq!(complaints("docs/guides/b.md", good), 0, "{good}");
        }
        for bad in ["[`a`](a.md)", "[a](../a.md#code)", "[a](../imag)", "[b](#b)", "[a](../../../docs/a.md)"] {
            assert_eq!(complaints("docs/guides/b.md", bad), 1, "{bad}");
        }
        assert_eq!(complaints("a.rs", "// See docs/a.md. Also docs/b.md, and docs/a.md#y"), 2);
    }

    #[test]
    fn a_page_outside_the_index_is_found() {
        let files = ["docs/README.md", "docs/a.md", "docs/b.md"].map(|path| SourceFile::new(path, "- [A](a.md)"));
        assert_eq!(pages_outside_the_index(&files).len(), 1);
    }

    #[test]
    fn a_long_page_and_a_large_help_are_found() {
        let changelog = |words: usize| pages_too_long(&[SourceFile::new("CHANGELOG.md", &"a ".repeat(words))]).len();
        assert_eq!((changelog(999), changelog(1_000)), (0, 1));
        let help = |lines: usize, columns: usize| help_too_large(&("a".repeat(columns) + "\n").repeat(lines)).len();
        assert_eq!((help(25, 100), help(26, 100), help(1, 101)), (0, 1, 1));
    }

    #[test]
    fn a_long_readme_and_large_pictures_are_found() {
        let sizes = [("a.png".into(), MAX_PICTURE_BYTES), ("b.svg".into(), 1)].into();
        assert_eq!(documentation_too_large(&[SourceFile::new("README.md", &"a\n".repeat(101))], &sizes).len(), 2);
    }
}
