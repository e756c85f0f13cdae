// SPDX-License-Identifier: Apache-2.0
//! Keeps the environment from switching a planted bug on. The program of `make run` contains the planted bugs, and some of
//! them lose records. Must not read the disk.

use crate::SourceFile;

/// The directories with the code of the programs that users run.
const PRODUCT_DIRECTORIES: [&str; 6] = ["broker/", "cli/", "crds/", "kafka/", "operator/", "services/"];

/// How code reads a variable: through the standard library, or through an option of clap.
const READS: [&str; 3] = ["env::var", "env = ", "(env)"];

/// How code names a planted bug or switches one on.
const PLANTING: [&str; 3] = ["Planted", ".planted", ".plant("];

/// Words in the name of a variable that selects a planted bug.
const VARIABLE_WORDS: [&str; 4] = ["PLANTED", "BUG", "BUGS", "MISTAKE"];

/// Lines of product code that name an environment variable for planted bugs, or that read any variable in a file which
/// deals with planted bugs.
pub fn bugs_planted_by_the_environment(files: &[SourceFile]) -> Vec<String> {
    let is_checked = |file: &&SourceFile| {
        file.is_product_code() && PRODUCT_DIRECTORIES.iter().any(|directory| file.path.starts_with(directory))
    };
    let mut complaints = Vec::new();
    for file in files.iter().filter(is_checked) {
        let code = file.code_without_tests();
        let plants = PLANTING.iter().any(|text| code.contains(text));
        for (number, line) in (1..).zip(code.lines()).filter(|(_, line)| !line.trim_start().starts_with("//")) {
            if names_variable(line) || (plants && READS.iter().any(|text| line.contains(text))) {
                complaints.push(format!(
                    "{}:{number}: the environment must not switch planted bugs on; let a test call `plant` instead",
                    file.path
                ));
            }
        }
    }
    complaints
}

/// Whether the line contains a string such as `"ODRADEK_PLANTED_BUG"`.
fn names_variable(line: &str) -> bool {
    let is_name = |text: &&str| text.contains('_') && text.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let strings = line.split('"').skip(1).step_by(2);
    strings.filter(is_name).flat_map(|name| name.split('_')).any(|word| VARIABLE_WORDS.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_may_select_a_planted_bug_by_a_variable() {
        let named = "let name = std::env::var(\"ODRADEK_PLANTED_BUG\");";
        for (path, text, expected) in [
            ("services/rest-proxy/src/options.rs", named, 1),
            ("cli/src/dev.rs", "const VARIABLE: &str = \"ODRADEK_BUG\";", 1),
            ("cli/src/dev.rs", "let bug = env::var_os(NAME);\noptions.planted.bug = parse(bug);", 1),
            ("operator/src/options.rs", "#[arg(long, env = \"FAULT\")]\nfault: Option<PlantedBug>,", 1),
            ("cli/src/dev.rs", "let level = std::env::var(\"ODRADEK_DEBUG\");", 0),
            ("broker/log/src/log.rs", "// No env::var here.\nif self.planted.has(PlantedBug::A) {}", 0),
            ("broker/log/tests/log/model.rs", named, 0),
            ("tests/sim/src/lib.rs", named, 0),
        ] {
            let complaints = bugs_planted_by_the_environment(&[SourceFile::new(path, text)]);
            assert_eq!(complaints.len(), expected, "{path}: {text}");
        }
    }
}
