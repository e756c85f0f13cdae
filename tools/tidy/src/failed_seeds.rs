// SPDX-License-Identifier: Apache-2.0
//! Checks that the tests which pin the causes of failed seeds still exist. Must not read the disk.

use crate::SourceFile;

/// The last column of its tables names tests and planted bugs, in backticks.
const PAGE: &str = "docs/design/failed-seeds.md";
/// The tests that search for the planted bugs.
const SIMULATION_TESTS: &str = "tests/sim/tests/";

/// Rows of the list of failed seeds that name no test, and names that are neither a test nor a planted bug for which a
/// simulation searches.
pub fn missing_tests_of_failed_seeds(files: &[SourceFile]) -> Vec<String> {
    let page = files.iter().find(|file| file.path == PAGE).map_or("", |file| file.text.as_str());
    let is_row = |line: &&str| line.starts_with("| ") && !line.starts_with("| seed");
    let rows: Vec<_> = page.lines().filter(is_row).collect();
    if rows.is_empty() {
        return vec![format!("{PAGE}: lists no seeds")];
    }
    let mut complaints = Vec::new();
    for row in rows {
        let cell = row.trim_end_matches('|').rsplit('|').next().unwrap_or_default();
        let names: Vec<_> = cell.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            complaints.push(format!("{PAGE}: this row names no test: {row}"));
        }
        let missing = names.into_iter().filter(|name| !files.iter().any(|file| defines(file, name)));
        complaints.extend(missing.map(|name| format!("{PAGE}: no test or planted bug has the name {name}")));
    }
    complaints
}

fn defines(file: &SourceFile, name: &str) -> bool {
    if name.starts_with(char::is_uppercase) {
        return file.path.starts_with(SIMULATION_TESTS) && file.text.contains(&format!("::{name}"));
    }
    let is_test_code = file.path.contains("/tests/") || file.text.contains("#[test]") || file.text.contains("::test");
    file.is_rust() && is_test_code && file.text.contains(&format!("fn {name}("))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_test_and_a_row_without_a_test_are_found() {
        let complaints = |tests: &str| {
            let files = [
                SourceFile::new(PAGE, &format!("| seed | cause | test |\n|---|---|---|\n| 1 | `other` | {tests} |")),
                SourceFile::new("a/src/a.rs", "#[test]\nfn it_works() {}"),
                SourceFile::new("a/src/b.rs", "fn helper() { PlantedBug::Unused }"),
                SourceFile::new("tests/sim/tests/sim/a.rs", "PlantedBug::NoFencing"),
            ];
            missing_tests_of_failed_seeds(&files).len()
        };
        assert_eq!(complaints("`it_works`, planted bug `NoFencing`"), 0);
        for bad in ["`it_works`, `it_work`", "`helper`", "`Unused`", "none"] {
            assert_eq!(complaints(bad), 1, "{bad}");
        }
        assert_eq!(missing_tests_of_failed_seeds(&[]).len(), 1);
    }
}
