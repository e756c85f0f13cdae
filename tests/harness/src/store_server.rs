// SPDX-License-Identifier: Apache-2.0
//! Real object stores as processes: MinIO, SeaweedFS and Azurite. Their buckets are inspected without the product's client.

use crate::binary::tool;
use crate::http::{self, Response};
use crate::ports;
use crate::process::{Process, launched_by};
use crate::test_folder::TestFolder;
use crate::wait::{TIMEOUT, eventually};
use anyhow::{Context, Result, ensure};
use aws_lc_rs::{aead, digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

/// The program of a [`StoreServer`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreProgram {
    /// An S3 server, for `make test-all`.
    Minio,
    /// Another S3 server, for `make check-stores`. An upload to a missing bucket creates that bucket.
    SeaweedFs,
    /// Microsoft's emulator of Azure Blob Storage, for `make check-stores`.
    Azurite,
}

/// An object store without TLS, whose bucket [`Self::BUCKET`] exists. Dropping it kills the process and removes the objects.
#[derive(Debug)]
pub struct StoreServer {
    process: Process,
    api: StoreApi,
    folder: TestFolder,
}

impl StoreServer {
    /// The bucket that the server has from its start.
    pub const BUCKET: &str = "records";
    /// The administrator's access key id, and the name of Azurite's storage account.
    pub const ACCESS_KEY: &str = "testadmin";
    /// The administrator's secret key. Azure needs it to be Base64.
    pub const SECRET_KEY: &str = "secret0of0the0test0admin";

    /// Starts a server on a free port of 127.0.0.1.
    pub fn start(program: StoreProgram) -> Result<Self> {
        Self::start_on(program, Ipv4Addr::LOCALHOST.into())
    }

    /// Starts a server on a free port of this address, for example on one that pods can reach.
    pub fn start_on(program: StoreProgram, host: IpAddr) -> Result<Self> {
        let (folder, [port]) = (TestFolder::create()?, ports::free::<1>()?);
        let api = StoreApi { program, address: SocketAddr::new(host, port) };
        let (command, log) = (command(api, folder.path())?, folder.path().join("store.log"));
        let mut process = Process::start(&format!("{program:?}"), command, &log)?;
        process.eventually(TIMEOUT, || api.create_bucket(Self::BUCKET))?;
        let server = Self { process, api, folder };
        server.write_credentials(Self::ACCESS_KEY, Self::SECRET_KEY)?;
        Ok(server)
    }

    /// The address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.api.address
    }

    /// The server's process, for signals and measurements.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// The setting `endpoint` for this server.
    pub fn endpoint(&self) -> String {
        let account = if self.api.is_azure() { format!("/{}", Self::ACCESS_KEY) } else { String::new() };
        format!("http://{}{account}", self.api.address)
    }

    /// The URL of [`Self::BUCKET`], such as `s3://records`.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.api.is_azure() { "az" } else { "s3" }, Self::BUCKET)
    }

    /// The directory in which MinIO stores [`Self::BUCKET`], with a subdirectory for each segment of a key.
    pub fn minio_directory(&self) -> PathBuf {
        self.folder.path().join("data").join(Self::BUCKET)
    }

    /// A directory like a mounted Secret. At first it contains the administrator's credentials.
    pub fn credentials_directory(&self) -> PathBuf {
        self.folder.path().join("credentials")
    }

    /// Replaces the files in [`Self::credentials_directory`].
    pub fn write_credentials(&self, access_key: &str, secret_key: &str) -> Result<()> {
        let files = if self.api.is_azure() {
            [("AZURE_STORAGE_ACCOUNT_NAME", access_key), ("AZURE_STORAGE_ACCOUNT_KEY", secret_key)]
        } else {
            [("AWS_ACCESS_KEY_ID", access_key), ("AWS_SECRET_ACCESS_KEY", secret_key)]
        };
        mount_secret(&self.credentials_directory(), &files)
    }

    /// Creates another bucket, unless it exists.
    pub fn create_bucket(&self, bucket: &str) -> Result<()> {
        self.api.create_bucket(bucket)
    }

    /// The keys and sizes of all objects in a bucket of an S3 server.
    pub fn list(&self, bucket: &str) -> Result<BTreeMap<String, u64>> {
        let (mut objects, mut query) = (BTreeMap::new(), "list-type=2".to_owned());
        loop {
            let page = String::from_utf8(self.api.s3("GET", &format!("/{bucket}"), &query, &[])?)?;
            for entry in page.split("<Contents>").skip(1) {
                let key = element(entry, "Key")?;
                objects.insert(key.to_owned(), element(entry, "Size")?.parse()?);
                query = format!("list-type=2&start-after={}", key.replace('/', "%2F").replace('=', "%3D"));
            }
            if element(&page, "IsTruncated")? == "false" {
                return Ok(objects);
            }
        }
    }

    /// Reads an object of an S3 server.
    pub fn get(&self, bucket: &str, key: &str) -> Result<Vec<u8>> {
        self.api.s3("GET", &format!("/{bucket}/{key}"), "", &[])
    }

    /// Creates or replaces an object of an S3 server.
    pub fn put(&self, bucket: &str, key: &str, content: &[u8]) -> Result<()> {
        self.api.s3("PUT", &format!("/{bucket}/{key}"), "", content).map(drop)
    }

    /// Lets an S3 server copy an object within a bucket.
    pub fn copy(&self, bucket: &str, from: &str, to: &str) -> Result<()> {
        let source = format!("x-amz-copy-source:/{bucket}/{from}");
        let response = self.api.s3_with_headers("PUT", &format!("/{bucket}/{to}"), "", &[&source], &[])?;
        // S3 can report the failure of a copy with status 200.
        element(&String::from_utf8(response)?, "ETag").map(drop)
    }

    /// Deletes an object of an S3 server.
    pub fn delete(&self, bucket: &str, key: &str) -> Result<()> {
        self.api.s3("DELETE", &format!("/{bucket}/{key}"), "", &[]).map(drop)
    }

    /// Gives MinIO a user who may read and write all buckets, or replaces that user's secret key. The access key needs 3 to
    /// 20 letters or digits, and the secret key 8 to 40 characters.
    pub fn set_user(&self, access_key: &str, secret_key: &str) -> Result<()> {
        let user = encrypt_for_minio(json!({"secretKey": secret_key, "status": "enabled"}).to_string().into_bytes())?;
        // MinIO serves its buckets a moment before it has loaded its users, and responds with status 503 until then.
        eventually(TIMEOUT, || {
            self.api.s3("PUT", "/minio/admin/v3/add-user", &format!("accessKey={access_key}"), &user)
        })?;
        let policy = format!("isGroup=false&policyName=readwrite&userOrGroup={access_key}");
        self.api.s3("PUT", "/minio/admin/v3/set-user-or-group-policy", &policy, &[]).map(drop)
    }

    /// Revokes the credentials of a user of MinIO.
    pub fn remove_user(&self, access_key: &str) -> Result<()> {
        self.api.s3("DELETE", "/minio/admin/v3/remove-user", &format!("accessKey={access_key}"), &[]).map(drop)
    }
}

/// Makes `path` a link to a new directory with these files. So all files change at once, as in a mounted Secret. The
/// directories stay in the parent of `path`, which should be temporary.
pub fn mount_secret(path: &Path, files: &[(&str, &str)]) -> Result<()> {
    let version = tempfile::tempdir_in(path.parent().context("the path has no parent")?)?.keep();
    for (name, content) in files {
        std::fs::write(version.join(name), content)?;
    }
    let link = path.with_extension("new");
    std::os::unix::fs::symlink(version, &link)?;
    Ok(std::fs::rename(link, path)?)
}

fn command(StoreApi { program, address }: StoreApi, directory: &Path) -> Result<Command> {
    let (host, port) = (address.ip(), address.port());
    let (name, arguments) = match program {
        StoreProgram::Minio => ("minio", format!("server data --quiet --address {address} --certs-dir certs")),
        StoreProgram::SeaweedFs => {
            let [s3_grpc, master, master_grpc, volume, volume_grpc, filer, filer_grpc] = ports::free::<7>()?;
            let arguments = format!(
                "-logtostderr server -s3 -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3.ip.bind={host} -master.peers=none \
                 -master.volumeSizeLimitMB=256 -volume.max=50 -filer.localSocket=filer.sock -s3.localSocket=s3.sock \
                 -s3.port={port} -s3.port.grpc={s3_grpc} -s3.port.iceberg=0 -master.port={master} \
                 -master.port.grpc={master_grpc} -volume.port={volume} -volume.port.grpc={volume_grpc} \
                 -filer.port={filer} -filer.port.grpc={filer_grpc}"
            );
            ("seaweedfs", arguments)
        }
        StoreProgram::Azurite => {
            let options = "--location . --silent --disableTelemetry --disableProductStyleUrl";
            ("azurite", format!("--blobHost {host} --blobPort {port} {options}"))
        }
    };
    // The server ends with this process, even if this process is killed.
    let mut command = launched_by(&["setpriv", "--pdeathsig", "KILL"].map(Into::into), Command::new(tool(name)?));
    let (user, secret) = (StoreServer::ACCESS_KEY, StoreServer::SECRET_KEY);
    command.args(arguments.split(' ')).current_dir(directory);
    command.envs([
        ("MINIO_ROOT_USER", user),
        ("MINIO_ROOT_PASSWORD", secret),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ]);
    command.envs([("AWS_ACCESS_KEY_ID", user), ("AWS_SECRET_ACCESS_KEY", secret)]);
    command.env("AZURITE_ACCOUNTS", format!("{user}:{secret}"));
    Ok(command)
}

/// Sends the administrator's requests.
#[derive(Clone, Copy, Debug)]
struct StoreApi {
    program: StoreProgram,
    address: SocketAddr,
}

impl StoreApi {
    fn is_azure(self) -> bool {
        self.program == StoreProgram::Azurite
    }

    fn create_bucket(self, bucket: &str) -> Result<()> {
        let result = if self.is_azure() {
            let (account, version) = (StoreServer::ACCESS_KEY, "x-ms-version:2023-11-03");
            // Azure's Shared Key signs eleven standard headers, which are all empty here.
            let signed = format!("PUT{}{version}\n/{account}/{account}/{bucket}\nrestype:container", "\n".repeat(12));
            let signature = BASE64_STANDARD.encode(sign(&BASE64_STANDARD.decode(StoreServer::SECRET_KEY)?, &signed));
            let authorization = format!("Authorization: SharedKey {account}:{signature}");
            self.send(&format!("PUT /{account}/{bucket}?restype=container"), &[version, &authorization], &[])
        } else {
            self.s3("PUT", &format!("/{bucket}"), "", &[])
        };
        match result {
            Err(error) if !error.to_string().contains("status 409") => Err(error),
            _ => Ok(()),
        }
    }

    fn s3(self, method: &str, path: &str, query: &str, body: &[u8]) -> Result<Vec<u8>> {
        self.s3_with_headers(method, path, query, &[], body)
    }

    /// Signs with AWS Signature Version 4, for which `query` must be sorted and percent-encoded, and each of the `extra`
    /// headers must have the form `x-amz-name:value`.
    fn s3_with_headers(self, method: &str, path: &str, query: &str, extra: &[&str], body: &[u8]) -> Result<Vec<u8>> {
        let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed()?;
        let day = format!("{}{:02}{:02}", now.year(), u8::from(now.month()), now.day());
        let time = format!("{day}T{:02}{:02}{:02}Z", now.hour(), now.minute(), now.second());
        let (path, scope, hash) = (path.replace('=', "%3D"), format!("{day}/us-east-1/s3/aws4_request"), sha256(body));
        let (hash_header, time_header) = (format!("x-amz-content-sha256:{hash}"), format!("x-amz-date:{time}"));
        let mut headers = [extra, &[hash_header.as_str(), time_header.as_str()]].concat();
        headers.sort_unstable();
        let names: Vec<&str> = headers.iter().filter_map(|header| header.split(':').next()).collect();
        let (names, lines, host) = (format!("host;{}", names.join(";")), headers.join("\n"), self.address);
        let request = format!("{method}\n{path}\n{query}\nhost:{host}\n{lines}\n\n{names}\n{hash}");
        let secret = format!("AWS4{}", StoreServer::SECRET_KEY).into_bytes();
        let key = scope.split('/').fold(secret, |key, part| sign(&key, part));
        let signature = hex(&sign(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(request.as_bytes()))));
        let authorization = format!(
            "Authorization: AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            StoreServer::ACCESS_KEY
        );
        headers.push(&authorization);
        self.send(&format!("{method} {path}?{query}"), &headers, body)
    }

    fn send(self, request: &str, headers: &[&str], body: &[u8]) -> Result<Vec<u8>> {
        let stream = http::send_bytes(&self.address.to_string(), TIMEOUT, request, headers, body)?;
        let Response { status, body, .. } = http::read_bytes(stream)?;
        ensure!((200..300).contains(&status), "{request}: status {status}: {}", String::from_utf8_lossy(&body));
        Ok(body)
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Result<&'a str> {
    let rest = xml.split_once(format!("<{name}>").as_str()).with_context(|| format!("no {name} in {xml}"))?.1;
    Ok(rest.split('<').next().unwrap_or_default())
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(u32::from(digit), 16))
        .collect()
}

/// MinIO's admin API accepts a secret only encrypted with the administrator's key. The message consists of a salt, the id of
/// the algorithms, a nonce, and numbered fragments. Tests need no secrecy, so the salt and the nonce are zero.
fn encrypt_for_minio(text: Vec<u8>) -> Result<Vec<u8>> {
    const PBKDF2_WITH_AES_GCM: u8 = 2;
    const LAST_FRAGMENT: u8 = 0x80;
    const ITERATIONS: NonZeroU32 = NonZeroU32::new(8192).expect("not zero");
    let (salt, mut key) = (vec![0_u8; 32], [0_u8; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, &salt, StoreServer::SECRET_KEY.as_bytes(), &mut key);
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(&aead::AES_256_GCM, &key)?);
    let seal = |number: u8, associated: Vec<u8>, mut fragment: Vec<u8>| -> Result<Vec<u8>> {
        let nonce = aead::Nonce::assume_unique_for_key([0, 0, 0, 0, 0, 0, 0, 0, number, 0, 0, 0]);
        key.seal_in_place_append_tag(nonce, aead::Aad::from(associated), &mut fragment)?;
        Ok(fragment)
    };
    let associated = [vec![LAST_FRAGMENT], seal(0, Vec::new(), Vec::new())?].concat();
    Ok([salt, vec![PBKDF2_WITH_AES_GCM], vec![0; 8], seal(1, associated, text)?].concat())
}
