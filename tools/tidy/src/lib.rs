// SPDX-License-Identifier: Apache-2.0
//! Checks of the source tree, run as ordinary tests: dependencies between crates, cycles between modules, the first
//! lines of each file, lengths of files and functions, file APIs outside of the disk adapter, banned calls, banned
//! words, and copies of the version number.
//!
//! Each check is a pure function from the files' text to a list of complaints, so that tests can show that it
//! complains. The tests in `tests/` run the checks on the real tree.

mod banned;
mod dependencies;
mod functions;
mod module_cycles;
mod sources;
mod tree;
mod versions;
mod vocabulary;

pub use banned::banned_calls;
pub use dependencies::{AllowedDependencies, undeclared_dependencies};
pub use functions::functions_too_long;
pub use module_cycles::module_cycles;
pub use sources::{
    catch_all_names, file_apis_outside_the_adapter, files_too_long, forbidden_words, missing_licence_lines,
    missing_purpose_lines,
};
pub use tree::{SourceFile, tracked_files};
pub use versions::other_versions;
pub use vocabulary::{home_made_words, missing_headings, numbered_rules};
