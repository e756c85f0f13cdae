// SPDX-License-Identifier: Apache-2.0
//! Compares the codec with Kafka's generated classes (kafka-clients 4.4.0), for every supported API, version and
//! direction. Kafka must decode random messages, encode them to the same bytes, and print the same names and
//! values. Default values, header versions, version ranges and error codes must match too.
#![allow(clippy::print_stdout, reason = "the list of what was compared is this test's report")]

use std::io::{BufRead, BufReader, Write as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::LazyLock;

use crate::bodies::{Body, DIRECTIONS, from_hex, hex};
use odradek_wire::generate::Source;
use odradek_wire::messages::FIRST_MODERN_PRODUCE_VERSION;
use odradek_wire::{ApiKey, Encoder, ErrorCode, RequestHeader, ResponseHeader, Text};
use parking_lot::{Mutex, MutexGuard};

/// Number of random messages per API, version and direction.
const VALUES: u64 = 25;

/// Fields of unstable versions, which Kafka's `toString` prints and this crate does not support.
const UNSTABLE_FIELDS: [&str; 2] =
    [", enable2Pc=false, keepPreparedTxn=false", ", ongoingTxnProducerId=-1, ongoingTxnProducerEpoch=-1"];

/// The versions that Kafka 4 has too. Real clients check the legacy versions of Produce, in `tests/clients`.
fn versions(key: ApiKey) -> RangeInclusive<i16> {
    let first = if key == ApiKey::Produce { FIRST_MODERN_PRODUCE_VERSION } else { key.min_version() };
    first..=key.max_version()
}

/// A JVM that runs `WirePeer.java`. It exits when this process closes its standard input.
struct Peer {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Peer {
    #[allow(clippy::zombie_processes, reason = "it lives as long as this test process and ends with it")]
    fn start() -> Self {
        let jar = std::env::var_os("ODRADEK_KAFKA_CLIENTS_JAR").map(PathBuf::from).filter(|jar| jar.is_file());
        let jar = jar.expect(
            "ODRADEK_KAFKA_CLIENTS_JAR must name kafka-clients-4.4.0.jar: run `tools/setup/install clients`, then \
             `export ODRADEK_KAFKA_CLIENTS_JAR=\"$(tools/setup/clients.sh --clients-jar)\"`",
        );
        let folder = jar.parent().expect("a file has a directory").display().to_string();
        // The jar's dependencies are in the same directory.
        let class_path = format!("{}:{folder}/*", jar.display());
        let sources = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it");
        let mut process = Command::new("java")
            .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m", "-cp"])
            .arg(&class_path)
            .arg(Path::new(&sources).join("tests/java/WirePeer.java"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("java runs");
        let input = process.stdin.take().expect("is piped");
        let output = BufReader::new(process.stdout.take().expect("is piped"));
        Self { input, output }
    }

    fn ask(&mut self, command: &str) -> String {
        writeln!(self.input, "{command}").expect("the JVM listens");
        let mut answer = String::new();
        self.output.read_line(&mut answer).expect("the JVM answers");
        let answer = answer.trim_end().to_owned();
        assert!(!answer.is_empty(), "no answer to {command}");
        answer
    }

    /// Bytes and text of the response to a `message` or `default` command.
    fn ask_message(&mut self, command: &str) -> Result<(Vec<u8>, String), String> {
        let answer = self.ask(command);
        let Some((bytes, text)) = answer.strip_prefix('.').and_then(|rest| rest.split_once(" .")) else {
            return Err(answer);
        };
        let mut text = String::from_utf8(from_hex(text)).expect("Java writes UTF-8");
        for fields in UNSTABLE_FIELDS {
            text = text.replace(fields, "");
        }
        Ok((from_hex(bytes), text))
    }
}

/// The JVM, shared by all tests.
fn peer() -> MutexGuard<'static, Peer> {
    static PEER: LazyLock<Mutex<Peer>> = LazyLock::new(|| Mutex::new(Peer::start()));
    // A failed test leaves no response unread, so the others can continue.
    PEER.lock()
}

fn compare_random_messages(direction: &str) {
    let mut peer = peer();
    let mut covered = 0;
    for &key in ApiKey::ALL {
        for version in versions(key) {
            for value in 0..VALUES {
                let seed = value << 32 | (version as u64) << 16 | key.code() as u64;
                let body = Body::generate(&mut Source::new(seed), key, version, direction);
                let ours = body.encode(version);
                let what = format!("{} v{version} {direction}, seed {seed}", key.name());
                let command = format!("message {} {version} {direction} {}", key.code(), hex(&ours));
                let (theirs, text) = peer.ask_message(&command).unwrap_or_else(|error| panic!("{what}: {error}"));
                assert_eq!(hex(&theirs), hex(&ours), "{what}: encoded by Kafka");
                assert_eq!(text, body.print_like_kafka(), "{what}: printed by Kafka");
                assert_eq!(Body::decode(theirs.into(), key, version, direction), Ok(body), "{what}: decoded again");
            }
            covered += 1;
        }
        let (first, last) = versions(key).into_inner();
        println!("{:>2} {} {direction}: {first} to {last}", key.code(), key.name());
    }
    println!("{covered} versions of {direction}s compared with kafka-clients, {VALUES} values each");
    let all: usize = ApiKey::ALL.iter().map(|&key| versions(key).count()).sum();
    assert_eq!(covered, all);
}

#[test]
#[ignore = "needs Java: make test-all"]
fn kafka_decodes_and_encodes_the_same_requests() {
    compare_random_messages("request");
}

#[test]
#[ignore = "needs Java: make test-all"]
fn kafka_decodes_and_encodes_the_same_responses() {
    compare_random_messages("response");
}

#[test]
#[ignore = "needs Java: make test-all"]
fn default_values_match_kafka() {
    let mut peer = peer();
    let mut compared = 0;
    for &key in ApiKey::ALL {
        for direction in DIRECTIONS {
            for version in versions(key) {
                let what = format!("{} v{version} {direction}", key.name());
                let ours = Body::default_of(key, direction);
                let theirs = peer.ask_message(&format!("default {} {version} {direction}", key.code()));
                match (theirs, ours.try_encode(version)) {
                    (Ok((bytes, text)), Ok(ours_bytes)) => {
                        assert_eq!(hex(&bytes), hex(&ours_bytes), "{what}");
                        assert_eq!(text, ours.print_like_kafka(), "{what}");
                        compared += 1;
                    }
                    // Both reject default values that a version does not support.
                    (Err(_), Err(_)) => {}
                    (theirs, ours) => panic!("{what}: Kafka {theirs:?}, we {ours:?}"),
                }
            }
        }
    }
    println!("{compared} default messages compared");
    assert!(compared > 200, "{compared}");
}

#[test]
#[ignore = "needs Java: make test-all"]
fn versions_and_headers_match_kafka() {
    let mut peer = peer();
    for &key in ApiKey::ALL {
        let expected = format!("{} {}", versions(key).start(), key.max_version());
        assert_eq!(peer.ask(&format!("versions {}", key.code())), expected, "{}", key.name());
        for version in versions(key) {
            let header =
                RequestHeader { key, version, correlation_id: 7, client_id: Some(Text::from_static("me")), via: None };
            let mut encoder = Encoder::new();
            header.encode(&mut encoder).expect("encodes");
            // API key, version, correlation id, length of the client id; tagged fields need one more byte.
            let request = encoder.length() - 12 + 1;
            let mut encoder = Encoder::new();
            ResponseHeader { correlation_id: 7 }.encode(&mut encoder, key, version);
            let response = encoder.length() - 4;
            let expected = format!("{request} {response}");
            assert_eq!(peer.ask(&format!("header {} {version}", key.code())), expected, "{} v{version}", key.name());
        }
    }
}

#[test]
#[ignore = "needs Java: make test-all"]
fn error_codes_match_kafka() {
    let ours: Vec<String> = ErrorCode::ALL
        .iter()
        .map(|error| format!("{},{},{}", error.code(), error.name(), error.is_retriable()))
        .collect();
    assert_eq!(peer().ask("errors"), ours.join(" "));
    for &error in ErrorCode::ALL {
        assert_eq!(ErrorCode::from_code(error.code()), Some(error));
    }
}
