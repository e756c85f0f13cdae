// SPDX-License-Identifier: Apache-2.0
//! Checks of the source tree, run as ordinary tests: dependencies between crates and folders, cycles between modules,
//! sets of Cargo features, the number of test programs, the first lines of each file, lengths of files and functions,
//! file APIs outside of the disk adapter, banned calls, banned words, links, and copies of the version number.
//!
//! Each check is a pure function from the files' text to a list of complaints, so that tests can show that it
//! complains. The tests in `tests/` run the checks on the real tree.

mod banned;
mod dependencies;
mod failed_seeds;
mod features;
mod functions;
mod layers;
mod manifest;
mod module_cycles;
mod pages;
mod planted;
mod rust_paths;
mod server_parts;
mod simulation;
mod sources;
mod test_programs;
mod tree;
mod versions;
mod vocabulary;

pub use banned::banned_calls;
pub use dependencies::{AllowedDependencies, undeclared_dependencies};
pub use failed_seeds::missing_tests_of_failed_seeds;
pub use features::{second_feature_sets, selection, stray_builds, test_features};
pub use functions::functions_too_long;
pub use layers::{unknown_folders, upward_dependencies};
pub use module_cycles::module_cycles;
pub use pages::{broken_links, documentation_too_large, help_too_large, pages_outside_the_index, pages_too_long};
pub use planted::bugs_planted_by_the_environment;
pub use server_parts::{parts_that_use_the_broker, too_many_broker_fields};
pub use simulation::{bugs_in_the_simulated_broker, simulated_broker_too_long};
pub use sources::{
    catch_all_names, file_apis_outside_the_adapter, files_too_long, forbidden_words, missing_licence_lines,
    missing_purpose_lines,
};
pub use test_programs::extra_test_programs;
pub use tree::{SourceFile, cargo_tree, file_sizes, make_help, root, tracked_files};
pub use versions::other_versions;
pub use vocabulary::{home_made_words, misnamed_constants, missing_headings, numbered_rules};
