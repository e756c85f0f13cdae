// SPDX-License-Identifier: Apache-2.0
//! `odradek profile`, and the commands that use the selected profile.
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::assert_has;
use crate::process::{BINARY, Dev, error_line};

const PASSWORD: &str = "pa\\ss wörd";

/// A user's configuration folder. It is also the working directory, and the file `password` in it is the standard input.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        fs::write(home.0.path().join("password"), format!("{PASSWORD}\n")).unwrap();
        home
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).env("XDG_CONFIG_HOME", self.0.path()).current_dir(&self.0);
        command.stdin(fs::File::open(self.0.path().join("password")).unwrap()).output().unwrap()
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

#[test]
fn the_selected_profile_applies_only_if_nothing_else_chooses_a_cluster() {
    let (home, open) = (Home::new(), Dev::start(&[]));
    let secured = Dev::start(&["--security-protocol=SASL_PLAINTEXT", "--user=admin:secret"]);
    fs::write(
        home.0.path().join("admin.properties"),
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=m required username=admin password=secret;",
    )
    .unwrap();
    home.ok(&format!("profile create admin --from admin.properties -b {}", secured.bootstrap()));
    home.ok("--profile admin user create alice");
    let create =
        format!("profile create prod -b {} --user alice --set security.protocol=SASL_PLAINTEXT", secured.bootstrap());
    home.ok(&create);
    assert_has(&error_line(&home.run(&create)), "exists already");
    home.ok(&format!("profile create open -b {}", open.bootstrap()));
    let file = home.0.path().join("odradek/profiles/prod.properties");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    assert_eq!(home.run("profile current").status.code(), Some(1));
    home.ok("profile use prod");
    assert_eq!(home.ok("profile current"), "prod\n");
    home.ok("topic create secured");
    assert_has(&home.ok("--profile admin topic list"), "secured");
    for other in ["--profile open".to_owned(), format!("-b {}", open.bootstrap())] {
        assert!(!home.ok(&format!("topic list {other}")).contains("secured"));
    }
    assert_has(&error_line(&home.run("schema list --registry http://127.0.0.1:1")), "cannot be combined");
    let listed = home.ok("profile list --output json");
    let profiles: Vec<Value> = serde_json::from_str(&listed).unwrap();
    let selection: Vec<_> =
        profiles.iter().map(|one| (one["name"].as_str().unwrap(), one["selected"] == true)).collect();
    assert_eq!(selection, [("admin", false), ("open", false), ("prod", true)]);
    assert!(!listed.contains("secret") && !listed.contains("ss w"), "{listed}");

    fs::remove_file(file).unwrap();
    assert_has(&error_line(&home.run("topic list")), "the selected profile prod does not exist");
    home.ok("profile use open");
    assert_has(&error_line(&home.run("profile delete open")), "Confirm with --yes");
    assert_has(&home.ok("profile delete open --yes"), "no profile is selected now");
    assert_has(&error_line(&home.run("profile use open")), "choose one of: admin");
}

#[test]
fn the_selected_profile_does_not_stand_in_for_a_cluster_with_another_name() {
    let (home, dev) = (Home::new(), Dev::start(&[]));
    home.ok(&format!("profile create prod -b {}", dev.bootstrap()));
    home.ok("profile use prod");
    let bundle = |options: &str| {
        let output = home.run(&format!("support-bundle staging --kubeconfig=missing --output=json {options}"));
        String::from_utf8(output.stdout).unwrap()
    };
    let unnamed = bundle("--file=a.tar.gz");
    assert!(unnamed.contains("no --profile") && !unnamed.contains("kafka/topics.json"), "{unnamed}");
    assert_has(&bundle("--file=b.tar.gz --profile=prod"), "kafka/topics.json");

    fs::write(home.0.path().join("clusters.yaml"), "staging: {allow-changes: true}").unwrap();
    // If the file were accepted, the address that is in use would end the console.
    let console = home.run(&format!("console --clusters=clusters.yaml --listen={}", dev.bootstrap()));
    assert_has(&error_line(&console), "name its brokers");
}

#[test]
fn a_profile_is_checked_before_it_is_saved_and_works_in_every_directory() {
    let home = Home::new();
    for (options, reason) in [
        ("--set security.protocol=TLS", "security.protocol must be"),
        ("--user alice --set security.protocol=SSL", "--user needs security.protocol"),
        ("--user alice --set ssl.truststore.location=ca.crt", "cannot read"),
    ] {
        assert_has(&error_line(&home.run(&format!("profile create a -b kafka {options}"))), reason);
    }
    assert_eq!(home.ok("profile list --output json"), "[]\n");

    let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
    fs::write(home.0.path().join("ca.crt"), authority).unwrap();
    home.ok("profile create a -b kafka --user alice --set ssl.truststore.location=ca.crt");
    let saved = fs::read_to_string(home.0.path().join("odradek/profiles/a.properties")).unwrap();
    for line in ["bootstrap.servers=kafka:9092\n", "security.protocol=SASL_SSL\n", "ssl.truststore.location=/"] {
        assert_has(&saved, line);
    }
}
