// SPDX-License-Identifier: Apache-2.0
//! `tools/checks/cargo` reuses a build exactly if it was made from the same inputs. The tests run the real Cargo on a small
//! workspace, whose program prints what it was compiled from.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use tempfile::TempDir;

const FILES: &[(&str, &str)] = &[
    ("Cargo.toml", "[workspace]\nresolver = '3'\nmembers = ['library', 'program']"),
    ("library/Cargo.toml", "[package]\nname = 'odradek-library'\nedition = '2024'\n[features]\nextra = []"),
    ("library/src/lib.rs", "pub mod word;\npub const EXTRA: bool = cfg!(any(feature = \"extra\", extra));"),
    ("library/src/word.rs", "pub const WORD: &str = \"one\";"),
    (
        "program/Cargo.toml",
        "[package]\nname = 'odradek-program'\nedition = '2024'\n[dependencies]\nlibrary = { package = 'odradek-library', path = '../library' }",
    ),
    (
        "program/src/main.rs",
        "fn main() { print!(\"{} {} {}\", library::word::WORD, include_str!(\"../../a text\"), library::EXTRA) }",
    ),
    ("a text", "text"),
];
const ORIGINAL: &str = "one text false";
const WORD: &str = "library/src/word.rs";
const OTHER_WORD: &str = "pub const WORD: &str = \"two\";";

/// A build directory, and the checkouts that share it.
struct Machine(TempDir);

struct Checkout {
    root: PathBuf,
    target: PathBuf,
}

impl Machine {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn checkout(&self, name: &str) -> Checkout {
        let base = self.0.path().canonicalize().unwrap();
        let checkout = Checkout { root: base.join(name), target: base.join("target") };
        for (path, text) in FILES {
            checkout.write(path, text);
        }
        checkout
    }
}

impl Checkout {
    fn write(&self, path: &str, text: &str) {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Writes a file that seems older than every build, so that Cargo alone would miss it.
    fn write_old(&self, path: &str, text: &str) {
        self.write(path, text);
        File::open(self.root.join(path)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }

    fn write_script(&self, name: &str, body: &str) -> PathBuf {
        // `cp` writes the script. If this process did, a child of another thread could inherit the open file, and Linux would
        // refuse to execute it.
        let path = self.root.join(name);
        self.write("script", &format!("#!/bin/sh\n{body}\n"));
        assert!(Command::new("cp").arg(self.root.join("script")).arg(&path).status().unwrap().success());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn command(&self, program: &Path, subcommand: &str) -> Command {
        let mut command = Command::new(program);
        command.args([subcommand, "--offline", "--color=never"]).current_dir(&self.root);
        command.env("CARGO_TARGET_DIR", &self.target).env("RUSTC_WRAPPER", "").env("CARGO_INCREMENTAL", "1");
        command
            .env_remove("CARGO_BUILD_BUILD_DIR")
            .env_remove("ODRADEK_COMPILE_TIMES")
            .env_remove("ODRADEK_INCREMENTAL");
        command
    }

    fn cargo(&self, subcommand: &str) -> Command {
        self.command(&odradek_tidy::root().join("tools/checks/cargo"), subcommand)
    }

    /// Asserts what the program prints, and how many crates were compiled for it.
    #[track_caller]
    fn expect(&self, printed: &str, compiled: usize) {
        assert_eq!(outcome(&mut self.cargo("run")), Ok((printed.to_owned(), compiled)));
    }
}

/// The output and the number of compiled crates, or Cargo's errors.
fn outcome(command: &mut Command) -> Result<(String, usize), String> {
    let output = command.output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    let compiled = log.matches("Compiling odradek").count() + log.matches("Checking odradek").count();
    if output.status.success() { Ok((String::from_utf8(output.stdout).unwrap(), compiled)) } else { Err(log) }
}

#[test]
fn a_fresh_clone_compiles_nothing_and_keeps_the_times_of_its_files() {
    let machine = Machine::new();
    let first = machine.checkout("first");
    first.expect(ORIGINAL, 2);
    fs::remove_dir_all(&first.root).unwrap();

    let clone = machine.checkout("a clone");
    let modified = || clone.root.join(WORD).metadata().unwrap().modified().unwrap();
    let before = modified();
    clone.expect(ORIGINAL, 0);
    assert_eq!(modified(), before);
}

#[test]
fn changed_and_reverted_files_are_compiled_whatever_their_times() {
    let machine = Machine::new();
    let (first, second) = (machine.checkout("first"), machine.checkout("second"));
    second.write_old(WORD, OTHER_WORD);
    first.expect(ORIGINAL, 2);
    second.expect("two text false", 2);
    first.expect(ORIGINAL, 2);

    first.write_old("a text", "next");
    first.expect("one next false", 1);
    first.write_old("a text", "text");
    first.expect(ORIGINAL, 1);
}

#[test]
fn only_an_edit_fills_the_incremental_cache() {
    let machine = Machine::new();
    let checkout = machine.checkout("first");
    let caches = || fs::read_dir(checkout.target.join("debug/incremental")).unwrap().count();
    checkout.expect(ORIGINAL, 2);
    checkout.write("a text", "next");
    assert_eq!(outcome(checkout.cargo("run").env("ODRADEK_INCREMENTAL", "0")).unwrap().1, 1);
    assert_eq!(caches(), 0);
    checkout.write("a text", "last");
    checkout.expect("one last false", 1);
    assert_eq!(caches(), 1);
}

#[test]
fn added_and_removed_files_are_noticed() {
    let machine = Machine::new();
    machine.checkout("first").expect(ORIGINAL, 2);

    let ambiguous = machine.checkout("ambiguous");
    ambiguous.write_old("library/src/word/mod.rs", OTHER_WORD);
    assert!(outcome(&mut ambiguous.cargo("run")).unwrap_err().contains("found at both"));
    fs::remove_file(ambiguous.root.join(WORD)).unwrap();
    ambiguous.expect("two text false", 2);

    let incomplete = machine.checkout("incomplete");
    incomplete.expect(ORIGINAL, 2);
    fs::remove_file(incomplete.root.join("a text")).unwrap();
    assert!(outcome(&mut incomplete.cargo("run")).unwrap_err().contains("a text"));
}

#[test]
fn what_a_build_script_reads_is_never_missed() {
    let machine = Machine::new();
    let script = r#"fn main() {
        println!("cargo::rerun-if-changed=flags");
        print!("{}", std::fs::read_to_string("flags").unwrap());
    }"#;
    machine.checkout("first").expect(ORIGINAL, 2);
    for (flags, printed) in [("", ORIGINAL), ("cargo::rustc-cfg=extra", "one text true")] {
        let checkout = machine.checkout("with a script");
        checkout.write_old("library/build.rs", script);
        checkout.write_old("library/flags", flags);
        checkout.expect(printed, 2);
    }
}

#[test]
fn another_feature_flag_or_compiler_is_noticed() {
    let machine = Machine::new();
    let checkout = machine.checkout("first");
    let compiler = checkout.write_script(
        "other-rustc",
        "if [ \"$1\" = -vV ]; then rustc -vV | sed '1s/$/ patched/'; else exec rustc --cfg extra \"$@\"; fi",
    );
    let expected = Ok(("one text true".to_owned(), 2));
    checkout.expect(ORIGINAL, 2);
    assert_eq!(outcome(checkout.cargo("run").arg("--features=odradek-library/extra")), expected);
    assert_eq!(outcome(checkout.cargo("run").env("RUSTFLAGS", "--cfg extra")), expected);
    assert_eq!(outcome(checkout.cargo("run").env("RUSTC", compiler)), expected);
    assert_eq!(outcome(&mut checkout.cargo("run")).unwrap().0, ORIGINAL);
    for (flags, printed) in [("", ORIGINAL), ("--cfg extra", "one text true")] {
        let wrapper = checkout.write_script("wrapper", &format!("exec \"$@\" {flags}"));
        assert_eq!(outcome(checkout.cargo("run").env("RUSTC_WORKSPACE_WRAPPER", wrapper)).unwrap().0, printed);
    }
}

#[test]
fn a_program_that_contains_the_path_of_its_checkout_is_not_reused_in_another() {
    let machine = Machine::new();
    for (name, compiled) in [("first", 2), ("first", 0), ("first/nested", 1)] {
        let checkout = machine.checkout(name);
        checkout.write_old("program/src/main.rs", "fn main() { print!(env!(\"CARGO_MANIFEST_DIR\")) }");
        checkout.expect(checkout.root.join("program").to_str().unwrap(), compiled);
    }
}

#[test]
fn a_copy_of_the_build_directory_starts_its_own_programs() {
    let machine = Machine::new();
    let mut checkout = machine.checkout("first");
    checkout.write("program/tests/path.rs", "#[test] fn path() { print!(env!(\"CARGO_BIN_EXE_odradek-program\")) }");
    assert_eq!(outcome(checkout.cargo("test").args(["--test=path", "--no-run"])).unwrap().1, 2);

    let copy = checkout.target.with_file_name("copy");
    assert!(Command::new("cp").arg("-a").args([&checkout.target, &copy]).status().unwrap().success());
    checkout.target = copy;
    let (printed, _) = outcome(checkout.cargo("test").args(["--test=path", "--", "--nocapture"])).unwrap();
    assert!(printed.contains("/copy/debug/odradek-program"), "{printed}");
}

#[test]
fn a_rebuilt_library_is_noticed_after_the_clock_was_set_back() {
    let machine = Machine::new();
    let checkout = machine.checkout("first");
    checkout.expect(ORIGINAL, 2);
    for unit in fs::read_dir(checkout.target.join("debug/build/odradek-program")).unwrap().map(Result::unwrap) {
        for entry in fs::read_dir(unit.path().join("out")).unwrap().map(Result::unwrap) {
            File::open(entry.path()).unwrap().set_modified(SystemTime::now() + Duration::from_hours(1)).unwrap();
        }
    }
    checkout.write(WORD, "pub const WORD: &str = \"a much longer word than before\";");
    assert_eq!(outcome(checkout.cargo("build").arg("--lib")).unwrap().1, 1);
    checkout.expect("a much longer word than before text false", 1);
}

#[test]
fn other_directories_of_cargo_are_checked_too() {
    for (variable, value) in [("CARGO_BUILD_BUILD_DIR", "../elsewhere"), ("CARGO_BUILD_TARGET", "host-tuple")] {
        let machine = Machine::new();
        let (first, second) = (machine.checkout("first"), machine.checkout("second"));
        second.write_old(WORD, OTHER_WORD);
        assert_eq!(outcome(first.cargo("run").env(variable, value)).unwrap().0, ORIGINAL);
        assert_eq!(outcome(second.cargo("run").env(variable, value)).unwrap().0, "two text false");
    }
}

#[test]
fn a_second_checkout_is_rejected_while_the_first_uses_the_build_directory() {
    let machine = Machine::new();
    let (first, second) = (machine.checkout("first"), machine.checkout("second"));
    let waits = "fn main() { println!(); std::io::stdin().read_line(&mut String::new()).unwrap(); }";
    first.write("program/src/main.rs", waits);
    let mut running =
        first.cargo("run").stderr(Stdio::null()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    running.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(outcome(&mut first.cargo("build")).unwrap().1, 0);
    assert!(outcome(&mut second.cargo("build")).unwrap_err().contains("/first is using"));
    assert!(running.wait().unwrap().success());
    second.expect(ORIGINAL, 1);
}

#[test]
fn the_build_of_a_plain_cargo_is_not_trusted() {
    let machine = Machine::new();
    let (first, second) = (machine.checkout("first"), machine.checkout("second"));
    first.expect(ORIGINAL, 2);
    second.write(WORD, OTHER_WORD);
    // The clock of the file system is coarse.
    File::open(second.root.join(WORD)).unwrap().set_modified(SystemTime::now() + Duration::from_secs(1)).unwrap();
    assert_eq!(outcome(&mut second.command(Path::new("cargo"), "run")).unwrap().0, "two text false");
    first.expect(ORIGINAL, 2);
}

#[test]
fn a_file_that_changes_while_it_is_compiled_is_compiled_again() {
    for edit in ["cp -p edited/word.rs library/src", "mv library/src before && mv edited library/src"] {
        let machine = Machine::new();
        let checkout = machine.checkout("first");
        checkout.write_old("edited/lib.rs", &fs::read_to_string(checkout.root.join("library/src/lib.rs")).unwrap());
        checkout.write_old("edited/word.rs", OTHER_WORD);
        let script = format!("\"$@\" || exit\ncase \"$*\" in *library/src/lib.rs*) {edit} ;; esac");
        let wrapper = checkout.write_script("wrapper", &script);
        assert_eq!(outcome(checkout.cargo("run").env("RUSTC_WRAPPER", wrapper)).unwrap().0, ORIGINAL);
        checkout.expect("two text false", 2);
    }
}

#[test]
#[ignore = "needs clippy: make test-all"]
fn clippy_is_reused_unless_its_configuration_is_added_or_changed() {
    let machine = Machine::new();
    let clippy = |checkout: &Checkout| outcome(checkout.cargo("clippy").args(["--", "-Dclippy::disallowed_macros"]));
    assert_eq!(clippy(&machine.checkout("first")).unwrap().1, 2);
    let clone = machine.checkout("clone");
    assert_eq!(clippy(&clone).unwrap().1, 0);

    clone.write_old("clippy.toml", "disallowed-macros = ['std::print']");
    assert!(clippy(&clone).unwrap_err().contains("disallowed macro"));
    clone.write_old("clippy.toml", "");
    assert!(clippy(&clone).is_ok());
    let other = machine.checkout("other");
    other.write_old("clippy.toml", "disallowed-macros = ['std::print']");
    assert!(clippy(&other).unwrap_err().contains("disallowed macro"));
}
