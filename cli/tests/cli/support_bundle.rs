// SPDX-License-Identifier: Apache-2.0
//! `odradek support-bundle` with real brokers. The operator's tests cover its part for Kubernetes.
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_harness::documented::help_examples;
use odradek_harness::{DevBuilder, SupportBundle, TIMEOUT, eventually, ports};
use serde_json::Value;

use crate::assert_has;
use crate::http_server::{response, serve};
use crate::process::{BINARY, Dev, error_line};
use crate::security::{run_with_config, succeed};
use crate::terminal::{PROGRAMS, Terminal};
use crate::tokens::TokenCluster;

const PASSWORD: &str = "planted-password-of-alice";
const OTHER_PASSWORD: &str = "planted-password-of-bob";
const BUCKET_CREDENTIALS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "planted-access-key-id"),
    ("AWS_SECRET_ACCESS_KEY", "planted-secret-access-key"),
    ("AWS_SESSION_TOKEN", "planted-session-token"),
];
const RECORD: [&str; 3] = ["planted-record-key", "planted-record-value", "planted-record-header"];

/// Runs the command in a directory, from which it collects nothing but what the arguments name.
fn collect(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(BINARY);
    command.arg("support-bundle").args(arguments).current_dir(folder).env_clear().env("PATH", folder);
    command.output().unwrap()
}

/// Collects a bundle with this client configuration, and adds the command's output to its files for the search.
fn bundle_of(config: &Path, more: &[&str]) -> Result<SupportBundle> {
    let folder = tempfile::tempdir()?;
    let output =
        collect(folder.path(), &[&["-f=b.tar.gz", "--command-config", config.to_str().unwrap()], more].concat());
    assert!(output.status.success(), "{output:?}");
    let file = folder.path().join("b.tar.gz");
    assert_eq!(fs::metadata(&file)?.permissions().mode() & 0o777, 0o600);
    let mut bundle = SupportBundle::unpack(&file)?;
    bundle.files.insert("output".to_owned(), String::from_utf8([output.stdout, output.stderr].concat())?);
    Ok(bundle)
}

/// The lines of all private keys in a directory.
fn key_lines(folder: &Path) -> Vec<String> {
    let texts = fs::read_dir(folder).unwrap().filter_map(|file| fs::read_to_string(file.unwrap().path()).ok());
    let keys: String = texts.filter(|text| text.contains("PRIVATE KEY")).collect();
    keys.lines().filter(|line| line.len() == 64).map(str::to_owned).collect()
}

#[test]
fn a_bundle_has_no_password_key_bucket_credential_or_record() -> Result<()> {
    // The brokers report the store's errors, and this store quotes the headers of each request.
    let store = serve(|request, _| {
        let head = request.split("\r\n\r\n").next().unwrap();
        response(
            "403 Forbidden",
            format!("<Error><Code>AccessDenied</Code><Message>{head}</Message></Error>").as_bytes(),
        )
    });
    let (folder, [http]) = (tempfile::tempdir()?, ports::free()?);
    let builder = DevBuilder::default().args([
        "--security-protocol=SASL_SSL",
        &format!("--user=alice:{PASSWORD}"),
        &format!("--data-dir={}", folder.path().join("data").display()),
        &format!("--http=127.0.0.1:{http}"),
        "--tiered-storage=s3://records",
        &format!("--tiered-storage-endpoint=http://{store}"),
        "--set=client.metrics.otlp.endpoint=http://127.0.0.1:1/v1/metrics?key=planted-query",
        "--audit",
        crate::ONE_OFFSETS_PARTITION,
    ]);
    let _dev =
        Dev::start_with(BUCKET_CREDENTIALS.iter().fold(builder, |builder, (name, value)| builder.env(name, value)));
    let security = folder.path().join("data-security");
    let config = security.join("client.properties");
    let [key, value, header] = RECORD;
    succeed(&config, &["user", "create", "bob"], OTHER_PASSWORD);
    succeed(&config, &["topic", "create", "orders", "--set=retention.ms=1234567"], "");
    succeed(&config, &["produce", "orders", "--key", key, "--value", value, "--header", &format!("a={header}")], "");
    succeed(&config, &["consume", "orders", "--group=billing", "--from=beginning", "--exit-at-end"], "");
    eventually(TIMEOUT, || {
        let health = run_with_config(&config, &["health", "--output=json"], "");
        anyhow::ensure!(
            String::from_utf8(health.stdout)?.contains("status 403"),
            "the store's error is not reported yet"
        );
        Ok(())
    })?;

    // The caller's password also turns up where no form gives it away.
    let login = BASE64_STANDARD.encode(format!("alice:{PASSWORD}"));
    let careless =
        serve(move |_, _| response("200 OK", format!("logins{{as=\"{PASSWORD}\",by=\"{login}\"}} 1").as_bytes()));
    let urls = [format!("--metrics-url=http://127.0.0.1:{http}/metrics"), format!("--metrics-url=http://{careless}/")];
    let bundle = bundle_of(&config, &[&urls[0], &urls[1]])?;

    let keys = key_lines(&security);
    assert!(!keys.is_empty());
    let credentials = BUCKET_CREDENTIALS.map(|(_, value)| value);
    let secrets = [PASSWORD, OTHER_PASSWORD, "planted-query"].into_iter().chain(credentials).chain(RECORD);
    for secret in secrets.chain(keys.iter().map(String::as_str)) {
        bundle.check_absent(secret)?;
    }
    assert_has(bundle.text("kafka/health.json")?, "status 403");
    assert_has(bundle.text("kafka/users.json")?, "bob");
    assert_has(bundle.text("kafka/groups.json")?, "billing");
    assert_has(bundle.text("metrics/1-127.0.0.1.txt")?, "topic=\"orders\"");
    assert_has(bundle.text("metrics/2-127.0.0.1.txt")?, "logins{as=\"[removed]\"");
    assert_eq!(bundle.json("kafka/topic-settings.json")?["orders"]["retention.ms"]["value"], "1234567");
    assert_eq!(bundle.json("kafka/brokers/0/settings.json")?["offsets.topic.num.partitions"]["value"], "1");
    assert!(bundle.json("kafka/brokers/0/versions.json")?["apiVersions"]["0"].is_string());
    assert_eq!(bundle.json("summary.json")?["commandVersion"], env!("CARGO_PKG_VERSION"));
    Ok(())
}

#[test]
fn a_bundle_has_no_token_and_no_client_secret() -> Result<()> {
    let cluster = TokenCluster::start();
    let token = cluster.provider.token("kafka")?;
    let file = format!("file://{}", cluster.write("token", &token).display());
    let provider = format!(
        "{}/token\nsasl.jaas.config=m required clientId='app' clientSecret='hunter2' scope='kafka';",
        cluster.provider.issuer
    );
    for source in [file, provider] {
        let bundle = bundle_of(&cluster.settings(&format!("sasl.oauthbearer.token.endpoint.url={source}")), &[])?;
        assert_has(bundle.text("kafka/clients.json")?, "User:alice");
        token.split('.').try_for_each(|part| bundle.check_absent(part))?;
        assert!(bundle.files.values().all(|text| !text.contains("hunter2")));
    }
    Ok(())
}

#[test]
fn parts_that_fail_are_named_and_do_not_stop_the_others() -> Result<()> {
    let (folder, [closed]) = (tempfile::tempdir()?, ports::free()?);
    let metrics = format!("--metrics-url=http://{}/metrics", serve(|_, _| response("200 OK", b"up 1\n")));
    let down = ["orders", &format!("--bootstrap-server=127.0.0.1:{closed}"), "--connect-timeout=0s", "--output=json"];
    let output = collect(folder.path(), &[&down[..], &[metrics.as_str()]].concat());
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let file = PathBuf::from(report["file"].as_str().unwrap());
    let bundle = SupportBundle::unpack(&folder.path().join(&file))?;
    assert_eq!(bundle.text("metrics/1-127.0.0.1.txt")?, "up 1\n");
    assert_eq!(bundle.json("summary.json")?["missing"], report["missing"]);
    let missing =
        |index: usize| format!("{}: {}", report["missing"][index]["part"], report["missing"][index]["reason"]);
    assert!(missing(0).starts_with("\"kafka\"") && missing(0).contains(&closed.to_string()), "{report}");
    assert_has(&missing(1), "\"kubernetes\": \"cannot run kubectl");

    let again = collect(folder.path(), &["--file", file.to_str().unwrap()]);
    assert_has(&error_line(&again), "exists already");
    // This broker accepts connections, and never responds.
    let hung = std::net::TcpListener::bind("127.0.0.1:0")?;
    let nothing = collect(folder.path(), &["-b", &hung.local_addr()?.to_string(), "--timeout=200ms", "-f=empty"]);
    assert_eq!(nothing.status.code(), Some(1));
    assert_has(&String::from_utf8(nothing.stdout)?, "kafka: --timeout was reached");
    assert_eq!(fs::read_dir(folder.path())?.count(), 2, "a temporary file is left");
    Ok(())
}

#[test]
fn the_examples_run() -> Result<()> {
    let (dev, mut terminal) = (Dev::start(&[]), Terminal::open()?);
    dev.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.write_script(&format!("{PROGRAMS}/kubectl"), "exit 1")?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH\necho security.protocol=PLAINTEXT > admin.properties"))?;
    for example in help_examples(BINARY.as_ref(), &["support-bundle"])? {
        assert_has(&terminal.run(&format!("rm -f *.tar.gz; {example}"))?, "Wrote ");
    }
    Ok(())
}
