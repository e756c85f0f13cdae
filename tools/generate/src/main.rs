// SPDX-License-Identifier: Apache-2.0
//! Writes the generated files of the repository: `make generate`. Its tests fail if one of them is out of date.

mod definitions;
mod files;
mod gitops;
mod monitoring;
mod reference;

use anyhow::Result;

use crate::files::GeneratedFile;

fn main() -> Result<()> {
    [definitions::render()?, gitops::render()?, monitoring::render()?, reference::render()?]
        .iter()
        .flatten()
        .try_for_each(GeneratedFile::write)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_up_to_date(generated: &[GeneratedFile]) {
        let differs = |file: &&GeneratedFile| !files::read(&file.path).is_ok_and(|found| found == file.content);
        let different: Vec<&String> = generated.iter().filter(differs).map(|file| &file.path).collect();
        assert!(different.is_empty(), "out of date: {different:?}; run `make generate`");
    }

    #[test]
    fn the_definitions_match_the_types() {
        assert_up_to_date(&definitions::render().unwrap());
    }

    #[test]
    fn the_reference_of_fields_matches_the_types() {
        assert_up_to_date(&reference::render().unwrap());
    }

    #[test]
    fn the_files_for_gitops_match_their_sources() {
        assert_up_to_date(&gitops::render().unwrap());
    }

    #[test]
    fn the_files_for_monitoring_match_their_sources() {
        assert_up_to_date(&monitoring::render().unwrap());
    }
}
