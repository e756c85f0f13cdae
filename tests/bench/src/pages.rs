// SPDX-License-Identifier: Apache-2.0
//! Saves results in the documentation, and generates its figures from them: charts, and the text between
//! `<!-- bench: NAME -->` and `<!-- bench: end -->`. A figure that was not measured is left out.

mod chart;
mod sizing;
mod summary;

use crate::figures;
use crate::report::{PartReport, Report};
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::path::Path;

const RESULTS: &str = "docs/performance-results.json";
const NOT_MEASURED: &str = "Not measured yet: run `make bench`.";

/// Replaces the saved results of one part in the checkout `root`, and redraws.
pub(crate) fn publish(root: &Path, name: &str, part: PartReport) -> Result<()> {
    let mut report = load(root)?;
    report.parts.insert(name.to_owned(), part);
    write(&root.join(RESULTS), &(serde_json::to_string_pretty(&report)? + "\n"))?;
    redraw(root)
}

/// Writes charts and pages from the saved results.
pub(crate) fn redraw(root: &Path) -> Result<()> {
    generate(root, &load(root)?)?.iter().try_for_each(|(path, text)| write(&root.join(path), text))
}

fn load(root: &Path) -> Result<Report> {
    serde_json::from_str(&read(root, RESULTS)?).with_context(|| format!("parsing {RESULTS}"))
}

fn read(root: &Path, path: &str) -> Result<String> {
    std::fs::read_to_string(root.join(path)).with_context(|| format!("reading {path}"))
}

/// A benchmark can fill the disk, which must not leave an empty file.
fn write(path: &Path, text: &str) -> Result<()> {
    let new = path.with_extension("new");
    let written = std::fs::write(&new, text).and_then(|()| std::fs::rename(&new, path));
    written.with_context(|| format!("writing {}", path.display()))
}

/// The new content of all files, by their path.
fn generate(root: &Path, report: &Report) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for chart in [summary::OVERVIEW, summary::CPU, summary::BEHAVIOUR] {
        files.extend(chart.draw(report).map(|svg| (format!("docs/images/{}", chart.file), svg)));
    }
    let blocks = [
        ("README.md", "overview", summary::overview(report)),
        ("docs/performance.md", "conditions", summary::conditions(report, &[summary::CPU, summary::BEHAVIOUR])),
        ("docs/performance.md", "cpu", summary::CPU.link(report, "images")),
        ("docs/performance.md", "behaviour", summary::BEHAVIOUR.link(report, "images")),
        ("docs/performance.md", "goals", summary::missed_goals(report)),
        ("docs/performance-results.md", "tables", (!report.parts.is_empty()).then(|| report.markdown())),
        ("docs/guides/sizing.md", "costs", sizing::costs(report)),
        ("docs/guides/sizing.md", "examples", sizing::examples(report)),
        ("docs/design/scale.md", "scale", report.parts.get("large-cluster").map(|part| figures::table(&part.measures))),
    ];
    for (path, name, text) in blocks {
        let page = files.remove(path).map_or_else(|| read(root, path), Ok)?;
        let page = replace_block(&page, name, text.as_deref().unwrap_or(NOT_MEASURED));
        files.insert(path.to_owned(), page.with_context(|| format!("{path} lacks the marks of the block {name}"))?);
    }
    Ok(files)
}

fn replace_block(page: &str, name: &str, text: &str) -> Option<String> {
    let begin = format!("<!-- bench: {name} -->\n");
    let (before, rest) = page.split_once(&begin)?;
    let after = &rest[rest.find("<!-- bench: ")?..];
    after.starts_with("<!-- bench: end -->").then(|| format!("{before}{begin}{text}\n\n{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::{Goal, Measure, WarmUp};
    use odradek_harness::{TestFolder, checkout};

    #[test]
    fn the_documentation_shows_the_saved_results() {
        let root = checkout();
        for (path, text) in generate(root, &load(root).unwrap()).unwrap() {
            assert!(read(root, &path).unwrap() == text, "{path} is outdated: run `make bench ARGS=--redraw`");
        }
    }

    #[test]
    fn a_run_replaces_only_its_parts_and_shows_bad_results() {
        let folder = TestFolder::create().unwrap();
        let root = folder.path();
        for name in ["images", "guides", "design"] {
            std::fs::create_dir_all(root.join("docs").join(name)).unwrap();
        }
        for (path, text) in generate(checkout(), &Report::default()).unwrap() {
            write(&root.join(path), &text).unwrap();
        }
        write(&root.join(RESULTS), r#"{"parts": {}}"#).unwrap();
        for (key, value) in [("start", 1111.0), ("consume", 2222.0), ("start", 3333.0)] {
            let measure = Measure::new(key, "s").with_key(key).with_goal(Goal::MedianAtMost(3000.0));
            let measure = measure.of(&[value], &[1000.0], |value| *value).after(&[], &[WarmUp::default()], |run| *run);
            publish(root, key, PartReport { measures: vec![measure], ..PartReport::default() }).unwrap();
        }
        for path in
            ["README.md", "docs/performance.md", "docs/performance-results.md", "docs/images/bench-overview.svg"]
        {
            let text = read(root, path).unwrap();
            let found = ["1,111", "2,222", "3,333", "not stable"].map(|part| text.contains(part));
            assert_eq!(found, [false, true, true, true], "{path}");
        }
        assert!(read(root, "docs/performance.md").unwrap().contains("| start | ≤ 3000 s | 3,333 |"));
    }

    #[test]
    fn a_block_without_its_end_does_not_swallow_the_text_behind_it() {
        assert_eq!(replace_block("<!-- bench: a -->\ntext\n<!-- bench: b -->\n<!-- bench: end -->", "a", ""), None);
    }
}
