// SPDX-License-Identifier: Apache-2.0
//! `odradek download-plugins`, with servers and archives that are correct, damaged and hostile.
use std::fs;
use std::io::{Cursor, Write as _};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, mpsc};

use aws_lc_rs::digest::{Algorithm, SHA256, SHA512, digest};
use flate2::Compression;
use flate2::write::GzEncoder;
use odradek_harness::Random;
use odradek_harness::certificates::{Ca, Validity};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tar::EntryType::{self, Char, Directory, GNULongName, Link, Regular, Symlink};
use zip::write::SimpleFileOptions;

use crate::assert_has;
use crate::http_server::{read_request, response, serve};
use crate::process::BINARY;

const CONTENT: &str = "content";

/// Names and sizes are written as they are.
fn tar_entry(name: &str, type_: EntryType, size: u64) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_entry_type(type_);
    header.set_link_name("../..").unwrap();
    header.set_size(size);
    header.set_cksum();
    let mut bytes = [header.as_bytes(), CONTENT.as_bytes()].concat();
    bytes.resize(512 + size.min(1 << 20).next_multiple_of(512) as usize, 0);
    bytes
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn tgz(entries: &[(&str, EntryType)]) -> Vec<u8> {
    let entry = |&(name, type_): &(&str, EntryType)| tar_entry(name, type_, if type_ == Regular { 7 } else { 0 });
    gzip(&entries.iter().flat_map(entry).collect::<Vec<_>>())
}

fn zip(entries: &[(&str, EntryType)]) -> Vec<u8> {
    let (mut writer, options) = (zip::ZipWriter::new(Cursor::new(Vec::new())), SimpleFileOptions::default());
    for &(name, type_) in entries {
        match type_ {
            Regular => writer.start_file(name, options).map(|()| writer.write_all(CONTENT.as_bytes()).unwrap()),
            Directory => writer.add_directory(name, options),
            _ => writer.add_symlink(name, "../..", options),
        }
        .unwrap();
    }
    writer.finish().unwrap().into_inner()
}

pub(crate) fn checksum(algorithm: &'static Algorithm, bytes: &[u8]) -> String {
    digest(algorithm, bytes).as_ref().iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat()
}

fn files(folder: &Path) -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let (name, type_) = (entry.file_name().to_string_lossy().into_owned(), entry.file_type().unwrap());
        assert!(type_.is_dir() || type_.is_file(), "{name}");
        if type_.is_dir() {
            all.extend(files(&entry.path()).iter().map(|file| format!("{name}/{file}")));
        } else {
            all.push(name);
        }
    }
    all.sort();
    all
}

/// Returns the files of the plugin with their sizes, or the termination message. Checks what holds for any input.
pub(crate) fn download(artifacts: &Value, options: &[&str], variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
    let (root, log) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let plugin = root.path().join("a/b/p");
    fs::create_dir_all(&plugin).unwrap();
    fs::write(plugin.join("previous.jar"), "").unwrap();
    let mut command = Command::new(BINARY);
    command.args(["download-plugins", "--folder=a/b", "--termination-log"]).arg(log.path()).args(options);
    command.arg(format!("--plugins={}", json!([{"name": "p", "artifacts": artifacts}])));
    let output = command.current_dir(&root).env_clear().envs(variables.iter().copied()).output().unwrap();
    let (message, written) = (fs::read_to_string(log.path()).unwrap(), files(root.path()));
    assert!(written.iter().all(|file| file.starts_with("a/b/p/0")), "{written:?}");
    assert!(!format!("{message}{output:?}").contains("hunter2"), "{output:?}");
    assert_eq!(output.status.code(), Some(i32::from(!message.is_empty())), "{output:?}");
    if message.is_empty() {
        let with_size = |file: &String| format!("{file} {}", plugin.join(file).metadata().unwrap().len());
        return Ok(files(&plugin).iter().map(with_size).collect());
    }
    assert!(!message.starts_with("ChecksumMismatch") || written.is_empty(), "{written:?}");
    assert!(message.contains(": spec.plugins[0].artifacts[0].") && message.contains("; "), "{message}");
    assert!(message.len() < 4096 && !message.contains('\n'), "{message}");
    Err(message)
}

/// A function that serves a file with its correct checksum, and downloads it.
fn installer() -> impl Fn(&str, Vec<u8>) -> Result<Vec<String>, String> {
    let (sender, receiver) = mpsc::channel::<Vec<u8>>();
    let server = serve(move |_, _| response("200 OK", &receiver.recv().unwrap()));
    move |name, bytes| {
        let artifacts = json!([{"url": format!("http://{server}/{name}"), "sha256": checksum(&SHA256, &bytes)}]);
        sender.send(bytes).unwrap();
        download(&artifacts, &[], &[])
    }
}

#[test]
fn archives_are_unpacked_and_jars_are_kept() {
    let (install, entries) = (installer(), [("./lib/", Directory), ("lib/a.jar", Regular), ("doc/b", Regular)]);
    for (name, bytes) in [("a.tar.gz", tgz(&entries)), ("a.zip", zip(&entries)), ("get?id=1", zip(&entries))] {
        assert_eq!(install(name, bytes).unwrap(), ["00/doc/b 7", "00/lib/a.jar 7"]);
    }
    for (name, file, entry) in
        [("a.jar", "a.jar", "b.jar"), ("get?id=1", "get.jar", "A.class"), ("..", "artifact.jar", "A.class")]
    {
        let jar = zip(&[(entry, Regular)]);
        assert_eq!(install(name, jar.clone()).unwrap(), [format!("00/{file} {}", jar.len())]);
    }
}

#[test]
fn hostile_archives_are_refused() {
    let install = installer();
    for (bytes, expected) in [
        (tgz(&[("a/../../../x", Regular)]), "has `..`"),
        (zip(&[("..\\..\\x", Regular)]), "has `..`"),
        (tgz(&[("/dev/null", Regular)]), "absolute path"),
        (tgz(&[("a", Symlink), ("a/x", Regular)]), "is a link"),
        (zip(&[("a", Symlink), ("a/x", Regular)]), "is a link"),
        (tgz(&[("a", Link)]), "is a link"),
        (tgz(&[("a", Char)]), "special file"),
        (tgz(&[(&"a/".repeat(17), Directory)]), "16 levels"),
        (gzip(&tar_entry("a", Directory, 0).repeat(16_001)), "16000 entries"),
        (gzip(&tar_entry("a", Regular, 3 << 30)), "more than 2 GiB"),
        (gzip(&tar_entry("a", Regular, 2 << 20)), "another size"),
        (gzip(&tar_entry("a", GNULongName, 1 << 30)), "headers of an entry are too large"),
        (b"<html>".to_vec(), "not a jar, zip or tar.gz"),
    ] {
        let message = install("a", bytes).unwrap_err();
        assert_has(&message, "PluginDownloadFailed: spec.plugins[0].artifacts[0].url: cannot unpack a: ");
        assert_has(&message, expected);
    }
}

/// [`download`] has the properties: no panic, no link, and no file outside of the artifact's folder.
#[test]
fn random_and_damaged_archives_write_only_into_their_folder() {
    let (install, mut accepted) = (installer(), 0);
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut below = |count: usize| random.next_u64() as usize % count;
        let parts = ["a/", "a/", "b/", "./", "x0/", "../", "..\\", "\n", "ü//", "", "", ""];
        let names = [0, 1].map(|index| format!("{}x{index}", [(); 3].map(|()| parts[below(parts.len())]).concat()));
        let entries = names.each_ref().map(|name| (&**name, [Regular, Regular, Regular, Directory, Symlink][below(5)]));
        let mut bytes = if seed % 2 == 0 { tgz(&entries) } else { zip(&entries) };
        let position = below(bytes.len());
        match below(6) {
            0 => bytes.truncate(position),
            1 | 2 => bytes[position] = below(256) as u8,
            _ => {}
        }
        accepted += usize::from(install(&format!("seed-{seed}"), bytes).is_ok());
    }
    assert!((20..180).contains(&accepted), "{accepted}");
}

#[test]
fn coordinates_are_downloaded_through_redirects_and_an_interruption() {
    let archive = tgz(&[("a.jar", Regular)]);
    let mut artifacts = json!([{"maven": "io.example:cdc:1.0:tar.gz:plugin", "sha512": checksum(&SHA512, &archive)}]);
    let mut is_first = true;
    let server = serve(move |request, stream| {
        let redirect = |to: &str| response(&format!("302 Found\r\nlocation: {to}"), b"");
        match request.split(' ').nth(1).unwrap() {
            "/maven/io/example/cdc/1.0/cdc-1.0-plugin.tar.gz" => redirect("/a/b/c"),
            "/a/b/c" => redirect("../d?to=http://x"),
            "/a/d?to=http://x" => redirect(&format!("http://{}/e?hunter2", stream.local_addr().unwrap())),
            "/e?hunter2" if std::mem::take(&mut is_first) => response("200 OK", &[0; 2000])[..1000].to_vec(),
            "/e?hunter2" => response("200 OK", &archive),
            _ => response("404 Not Found", b""),
        }
    });
    let option = format!("--maven-repository=http://{server}/maven/");
    assert_eq!(download(&artifacts, &[&option], &[]).unwrap(), ["00/a.jar 7"]);
    artifacts[0]["sha256"] = json!("0".repeat(64));
    assert_has(
        &download(&artifacts, &[&option], &[]).unwrap_err(),
        "ChecksumMismatch: spec.plugins[0].artifacts[0].sha256: ",
    );
    assert_has(&download(&json!([{"maven": "a:b:1"}]), &[&option], &[]).unwrap_err(), "sha256: missing");
}

#[test]
fn errors_of_the_server_are_named_without_tokens() {
    for (head, expected) in [
        ("404 Not Found", "404 Not Found; correct the address"),
        ("403 hunter2", "without a login"),
        ("302 Found\r\nlocation: /hunter2", "more than 10 redirects"),
        ("302 Found\r\nlocation: file:///hunter2", "not a valid http:// or https:// URL"),
        ("200 OK\r\ncontent-length: 2000000000", "more than 1 GiB"),
    ] {
        let server = serve(move |_, _| format!("HTTP/1.1 {head}\r\n\r\n").into_bytes());
        let artifacts = json!([{"url": format!("http://{server}/hunter2/a.jar?hunter2"), "sha256": "0"}]);
        let unused_proxy = [("HTTP_PROXY", "127.0.0.1:1"), ("no_proxy", ".svc, 127.0.0.1")];
        assert_has(&download(&artifacts, &[], &unused_proxy).unwrap_err(), expected);
    }
}

#[test]
fn a_proxy_gets_its_password_and_the_server_needs_a_trusted_certificate() {
    let (ca, trusted) = (Ca::new("ca").unwrap(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&trusted, ca.pem()).unwrap();
    let identity = ca.sign("files", &["files.example"], Validity::Always).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = Arc::new(builder.with_no_client_auth().with_single_cert(chain, key).unwrap());
    let proxy = serve(move |request, stream| {
        // The names of headers are case-insensitive.
        assert_has(
            &request.replace("Proxy-Authorization", "proxy-authorization"),
            "proxy-authorization: Basic YUA6aHVudGVyMg==",
        );
        if request.starts_with("GET http://files.example/a.jar ") {
            return response("301 Moved\r\nlocation: https://files.example/a.jar", b"");
        }
        assert_has(request, "CONNECT files.example:443 ");
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        let mut tls = rustls::StreamOwned::new(rustls::ServerConnection::new(Arc::clone(&config)).unwrap(), stream);
        if let Some(request) = read_request(&mut tls) {
            assert!(!request.contains("authorization"), "{request}");
            let status = if request.starts_with("GET /a.jar ") { "200 OK" } else { "302 Found\r\nlocation: http://a/" };
            tls.write_all(&response(status, b"PK")).unwrap();
        }
        Vec::new()
    });
    let proxy = format!("http://a%40:hunter2@{proxy}");
    let variables =
        [("http_proxy", &*proxy), ("HTTPS_PROXY", &proxy), ("SSL_CERT_FILE", trusted.path().to_str().unwrap())];
    let get =
        |url: &str, variables| download(&json!([{"url": url, "sha256": checksum(&SHA256, b"PK")}]), &[], variables);
    assert_eq!(get("http://files.example/a.jar", &variables[..]).unwrap(), ["00/a.jar 2"]);
    assert_has(&get("https://files.example/b.jar", &variables).unwrap_err(), "from HTTPS to HTTP");
    assert_has(&get("https://files.example/a.jar", &variables[..2]).unwrap_err(), "UnknownIssuer");
    for wrong in ["http://a:hunter2/@proxy", "a:hunter2#@proxy", "a:b@hunter2?@proxy"] {
        let artifacts = json!([{"url": "http://files.example/a.jar", "sha256": "0"}]);
        assert_has(&download(&artifacts, &[], &[("http_proxy", wrong)]).unwrap_err(), "percent-encode");
    }
}
