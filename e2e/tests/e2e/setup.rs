// SPDX-License-Identifier: Apache-2.0
//! Tests the set-up scripts with fake programs: compilers that are too old, a locked apt, and an existing service
//! policy. Installs nothing.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use odradek_harness::checkout;
use tempfile::TempDir;

/// A folder of fake programs that comes first in PATH.
struct Fakes(TempDir);

impl Fakes {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn add(&self, name: &str, script: &str) {
        let path = self.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Runs a line of bash with the functions of the set-up scripts. `FAKES` is the path of this folder.
    fn run(&self, line: &str) -> Output {
        let sources =
            ["cache.sh", "packages.sh", "toolchains.sh"].map(|file| format!(". tools/setup/{file}; ")).concat();
        Command::new("bash")
            .args(["-euo", "pipefail", "-c", &format!("{sources}{line}")])
            .current_dir(checkout())
            .env("PATH", format!("{}:{}", self.path().display(), std::env::var("PATH").unwrap()))
            .env("FAKES", self.path())
            .env("ODRADEK_CACHE", self.path().join("cache"))
            .output()
            .unwrap()
    }

    fn error(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(!output.status.success(), "`{line}` succeeds");
        String::from_utf8(output.stderr).unwrap()
    }

    fn assert_success(&self, line: &str) {
        let output = self.run(line);
        assert!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn the_error_for_an_old_compiler_says_how_to_update_it() {
    let fakes = Fakes::new();
    fakes.add("rustc", "echo 'rustc 1.99.1 (0123456 2026-03-01)'");
    fakes.add("cargo", "true");
    let error = fakes.error("rust_present");
    assert!(error.contains("Rust is 1.99.1, and this needs 1.100 or newer") && error.contains("rustup"), "{error}");

    fakes.add("go", "echo go1.26.3");
    let error = fakes.error("go_present kubernetes helm");
    assert!(error.contains("Go is 1.26.3, and this needs 1.27.0 or newer") && error.contains("go.dev/dl"), "{error}");

    fakes.add(
        "java",
        "echo 'Picked up JAVA_TOOL_OPTIONS: -Xmx99g' >&2; echo 'openjdk version \"11.0.2\" 2019-01-15' >&2",
    );
    fakes.add("javac", "echo 'javac 11.0.2'");
    let error = fakes.error("java_present");
    assert!(error.contains("java is 11.0.2, and this needs 25 or newer") && error.contains("JDK"), "{error}");

    fakes.add("mvn", "echo 'Apache Maven 3.9.11 (0123456)'");
    let error = fakes.error("maven_present");
    assert!(error.contains("Maven is 3.9.11, and this needs 3.10 or newer"), "{error}");

    fakes.add("node", "echo v18.19.0");
    fakes.add("npm", "true");
    let error = fakes.error("node_present");
    assert!(error.contains("Node.js is 18.19.0, and this needs 26 or newer"), "{error}");

    fakes.add("python3", "echo 'Python 3.9.2'");
    let error = fakes.error("python_present");
    assert!(error.contains("Python is 3.9.2, and this needs 3.15 or newer"), "{error}");
}

#[test]
fn a_compiler_that_fails_is_named() {
    let fakes = Fakes::new();
    for (program, check) in [("rustc", "rust_present"), ("go", "go_present helm"), ("java", "java_present")] {
        fakes.add(program, "exit 1");
        let error = fakes.error(check);
        assert!(error.contains("does not tell its version"), "{program}: {error}");
    }
}

#[test]
fn a_wait_for_a_lock_is_reported_and_ends() {
    let error = Fakes::new().error("lock_timeout_s=0; locked jars locked jars true");
    assert!(error.contains("waiting for another process") && error.contains("jars is still locked"), "{error}");
}

#[test]
fn an_unusable_cache_folder_is_refused() {
    for folder in ["relative", "/white space"] {
        let error = Fakes::new().error(&format!("ODRADEK_CACHE='{folder}' tools/setup/clients.sh --jars"));
        assert!(error.contains("set ODRADEK_CACHE"), "{error}");
    }
}

#[test]
fn a_filter_must_select_a_test() {
    let fakes = Fakes::new();
    fakes.add("cargo", "case \"$*\" in *known*--list) echo 'known: test' ;; esac");
    fakes.assert_success(". tools/checks/build.sh; cargo_test known; cargo_test -- known; cargo_test --no-run");
    assert!(fakes.error(". tools/checks/build.sh; cargo_test -- other").contains("no test matches"));
}

#[test]
fn newer_compilers_are_accepted() {
    let fakes = Fakes::new();
    fakes.add("cargo", "true");
    fakes.add("rustc", "echo 'rustc 1.101.0-nightly (0123456 2027-03-01)'");
    fakes.add("go", "echo go1.27.0");
    fakes.add("java", "echo 'openjdk version \"26.0.1\" 2026-04-21' >&2");
    fakes.add("javac", "echo 'javac 25'");
    fakes.add("mvn", "echo 'Apache Maven 4.0.0 (0123456)'");
    fakes.add("node", "echo v26.0.0");
    fakes.add("npm", "true");
    fakes.add("python3", "echo 'Python 3.15.0rc1'");
    fakes.assert_success("rust_present");
    fakes.assert_success("go_present kubernetes dns helm");
    fakes.assert_success("java_present; maven_present; node_present; python_present");
}

#[test]
fn apt_waits_for_locks_and_services_are_not_started() {
    let fakes = Fakes::new();
    // `update` fails twice because of a lock. `install` records its arguments and the exit status of the policy.
    fakes.add(
        "apt-get",
        "echo \"$*\" >>\"$FAKES/asked\"\n\
         case \"$*\" in\n\
         *update) n=$(grep -c update \"$FAKES/asked\"); [ \"$n\" -gt 2 ] || { echo 'E: Could not get lock' >&2; exit 100; } ;;\n\
         *install*) status=0; \"$FAKES/policy\" || status=$?; echo \"$status\" >\"$FAKES/policy-status\" ;;\n\
         esac",
    );
    fakes.add("dpkg", "echo /lib/systemd/system/etcd.service");
    fakes.add("systemctl", "echo \"$*\" >\"$FAKES/systemctl-asked\"");
    fakes.add("policy", "exit 7");
    fakes.assert_success("apt_pause=0; services_policy=\"$FAKES/policy\"; apt_install etcd-server");

    let asked = fs::read_to_string(fakes.path().join("asked")).unwrap();
    assert_eq!(asked.matches("update").count(), 3, "{asked}");
    let installation = asked.lines().last().unwrap();
    for option in ["DPkg::Lock::Timeout=", "Acquire::Retries=", "etcd-server"] {
        assert!(installation.contains(option), "{installation}");
    }
    assert_eq!(fs::read_to_string(fakes.path().join("policy-status")).unwrap().trim(), "101");
    let disabled = fs::read_to_string(fakes.path().join("systemctl-asked")).unwrap();
    assert_eq!(disabled.trim(), "--quiet disable etcd.service");
    let policy = fs::read_to_string(fakes.path().join("policy")).unwrap();
    assert!(policy.contains("exit 7"), "the original policy was not restored: {policy}");
}

#[test]
fn the_service_policy_is_restored_after_a_failed_or_killed_run() {
    let fakes = Fakes::new();
    let policy = fakes.path().join("policy");
    // Without an original policy.
    assert!(!fakes.run("services_off \"$FAKES/policy\" false").status.success());
    assert!(!policy.exists());
    // After a killed run, without and with an original policy.
    for before in [None, Some("#!/bin/sh\nexit 7\n")] {
        if let Some(text) = before {
            fs::write(&policy, text).unwrap();
        }
        assert!(!fakes.run("services_off \"$FAKES/policy\" sh -c 'kill -9 $PPID'").status.success());
        assert!(policy.exists());
        fakes.assert_success("services_off \"$FAKES/policy\" true");
        assert_eq!(fs::read_to_string(&policy).ok().as_deref(), before);
    }
    let left: Vec<_> = fs::read_dir(fakes.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["policy"]);
}
