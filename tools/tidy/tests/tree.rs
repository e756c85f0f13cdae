// SPDX-License-Identifier: Apache-2.0
//! Runs all checks on the real tree.

mod build_reuse;

use odradek_tidy::{
    AllowedDependencies, SourceFile, banned_calls, broken_links, bugs_in_the_simulated_broker, cargo_tree,
    catch_all_names, documentation_too_large, extra_test_programs, file_apis_outside_the_adapter, file_sizes,
    files_too_long, forbidden_words, functions_too_long, help_too_large, home_made_words, make_help,
    misnamed_constants, missing_headings, missing_licence_lines, missing_purpose_lines, missing_tests_of_failed_seeds,
    module_cycles, numbered_rules, other_versions, pages_outside_the_index, pages_too_long, parts_that_use_the_broker,
    second_feature_sets, selection, simulated_broker_too_long, stray_builds, test_features, too_many_broker_fields,
    tracked_files, undeclared_dependencies, unknown_folders, upward_dependencies,
};

fn assert_clean(check: impl Fn(&[SourceFile]) -> Vec<String>) {
    assert_none(&check(&tracked_files()));
}

fn assert_none(complaints: &[String]) {
    assert!(complaints.is_empty(), "{} complaints:\n{}", complaints.len(), complaints.join("\n"));
}

/// The dependency tree that a function of `tools/checks/build.sh` compiles.
fn tree_of(function: &str) -> String {
    cargo_tree(&format!("{} --edges normal,build", selection(&tracked_files(), function)))
}

#[test]
fn crates_use_only_what_their_list_allows() {
    let allowed = AllowedDependencies::parse(include_str!("../allowed-dependencies.toml"));
    assert_clean(|files| undeclared_dependencies(files, &allowed));
}

#[test]
fn dependencies_point_down() {
    assert_clean(upward_dependencies);
}

#[test]
fn top_level_folders_are_those_of_the_layout() {
    assert_clean(unknown_folders);
}

#[test]
fn each_crate_has_at_most_one_test_program() {
    assert_clean(extra_test_programs);
}

#[test]
fn one_script_has_all_selections_of_packages() {
    assert_clean(stray_builds);
}

#[test]
fn constants_have_standard_names() {
    assert_clean(misnamed_constants);
}

#[test]
fn make_run_and_make_test_have_one_set_of_features() {
    let run = tree_of("build_dev");
    assert_none(&second_feature_sets(&run, &cargo_tree("--workspace --edges normal,build,dev")));
}

#[test]
fn releases_have_no_planted_bugs_and_no_simulator() {
    assert_none(&test_features(&tree_of("build_dist")));
}

#[test]
fn the_simulated_broker_stays_small() {
    assert_clean(simulated_broker_too_long);
}

#[test]
fn the_simulated_broker_has_no_planted_bugs_of_its_own() {
    assert_clean(bugs_in_the_simulated_broker);
}

#[test]
fn no_environment_variable_switches_a_planted_bug_on() {
    assert_clean(odradek_tidy::bugs_planted_by_the_environment);
}

#[test]
fn modules_do_not_import_each_other_in_a_cycle() {
    assert_clean(module_cycles);
}

#[test]
fn the_parts_of_the_server_do_not_use_the_broker() {
    assert_clean(parts_that_use_the_broker);
}

#[test]
fn the_broker_has_few_fields() {
    assert_clean(too_many_broker_fields);
}

#[test]
fn files_open_with_the_licence_line() {
    assert_clean(missing_licence_lines);
}

#[test]
fn modules_state_their_purpose() {
    assert_clean(missing_purpose_lines);
}

#[test]
fn product_files_stay_readable() {
    assert_clean(files_too_long);
}

#[test]
fn product_functions_stay_readable() {
    assert_clean(functions_too_long);
}

#[test]
fn only_the_disk_adapter_uses_file_apis() {
    assert_clean(file_apis_outside_the_adapter);
}

#[test]
fn no_crate_calls_what_its_clippy_toml_bans() {
    assert_clean(banned_calls);
}

#[test]
fn no_module_has_a_catch_all_name() {
    assert_clean(catch_all_names);
}

#[test]
fn no_file_names_a_machine_or_a_registry() {
    assert_clean(forbidden_words);
}

#[test]
fn names_and_texts_use_standard_terms() {
    assert_clean(home_made_words);
}

#[test]
fn no_comment_refers_to_a_numbered_rule() {
    assert_clean(numbered_rules);
}

#[test]
fn referenced_headings_exist() {
    assert_clean(missing_headings);
}

#[test]
fn charts_manifests_and_docs_have_the_version_of_the_workspace() {
    assert_clean(|files| other_versions(files, env!("CARGO_PKG_VERSION")));
}

#[test]
fn links_lead_to_files_and_headings() {
    assert_clean(|files| broken_links(files, &file_sizes()));
}

#[test]
fn the_tests_of_failed_seeds_exist() {
    assert_clean(missing_tests_of_failed_seeds);
}

#[test]
fn the_index_has_all_pages() {
    assert_clean(pages_outside_the_index);
}

#[test]
fn readme_and_pictures_stay_small() {
    assert_clean(|files| documentation_too_large(files, &file_sizes()));
}

#[test]
fn architecture_and_changelog_stay_short() {
    assert_clean(pages_too_long);
}

#[test]
fn make_help_fits_on_one_screen() {
    assert_none(&help_too_large(&make_help()));
}

#[test]
#[ignore = "needs Python: make test-all"]
fn the_list_and_the_runner_of_the_long_checks_pass_their_tests() {
    let arguments = ["-B", "-m", "unittest", "discover", "tools/checks/due"];
    let status = std::process::Command::new("python3").args(arguments).current_dir(odradek_tidy::root()).status();
    assert!(status.expect("Python starts").success());
}
