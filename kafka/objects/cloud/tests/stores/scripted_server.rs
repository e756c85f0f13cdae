// SPDX-License-Identifier: Apache-2.0
//! A server whose responses a test chooses. It also plays an HTTP proxy, together with the TLS server behind that proxy.
use std::io;
use std::sync::Arc;

use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::mount_secret;
use odradek_objects::StoreConfig;
use odradek_objects_cloud::CloudStore;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio_rustls::TlsAcceptor;

/// The host in the server's certificate. DNS does not know it, so only a proxy can reach it.
pub(crate) const HOST: &str = "store.invalid";

/// Credentials for all three clouds. Each secret contains `hunter2`.
pub(crate) const SECRET: [(&str, &str); 6] = [
    ("AWS_ACCESS_KEY_ID", "hunter2id\n"),
    ("AWS_SECRET_ACCESS_KEY", "hunter2key"),
    ("AWS_SESSION_TOKEN", "hunter2/token"),
    ("AZURE_STORAGE_ACCOUNT_NAME", "account"),
    ("AZURE_STORAGE_SAS_TOKEN", "?sv=2023&sig=hunter2%2Bsignature"),
    ("key.json", r#"{"private_key": "hunter2", "private_key_id": "", "client_email": "", "disable_oauth": true}"#),
];

/// Computes a response from the head of its request.
type Script = Box<dyn Fn(&str) -> String + Send + Sync>;

struct Shared {
    script: Script,
    tls: TlsAcceptor,
    requests: Mutex<Vec<String>>,
}

pub(crate) struct ScriptedServer {
    pub(crate) url: String,
    pub(crate) ca: Ca,
    pub(crate) directory: TempDir,
    shared: Arc<Shared>,
}

impl ScriptedServer {
    pub(crate) async fn start(script: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        let (listener, ca) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Ca::new("store").unwrap());
        let shared = Arc::new(Shared { script: Box::new(script), tls: acceptor(&ca), requests: Mutex::default() });
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Self { url, ca, directory: tempfile::tempdir().unwrap(), shared: Arc::clone(&shared) };
        server.mount(&SECRET);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).serve(stream));
            }
        });
        server
    }

    pub(crate) fn mount(&self, files: &[(&str, &str)]) {
        mount_secret(&self.directory.path().join("secret"), files).unwrap();
    }

    pub(crate) fn config(&self, scheme: &str) -> StoreConfig {
        StoreConfig {
            endpoint: Some(self.url.clone()),
            credentials_directory: Some(self.directory.path().join("secret")),
            ..StoreConfig::new(format!("{scheme}://records").parse().unwrap())
        }
    }

    pub(crate) fn store(&self, scheme: &str) -> CloudStore {
        CloudStore::new(self.config(scheme))
    }

    /// The requests so far, with their bodies.
    pub(crate) async fn requests(&self) -> Vec<String> {
        self.shared.requests.lock().await.clone()
    }
}

impl Shared {
    async fn serve(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        let head = self.read_request(&mut stream).await?;
        if !head.starts_with("CONNECT ") {
            return self.respond(stream, &head).await;
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        let mut stream = self.tls.accept(stream).await?;
        let head = self.read_request(&mut stream).await?;
        self.respond(stream, &head).await
    }

    async fn read_request(&self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(char::from(stream.read_u8().await?));
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
        let mut body = vec![0_u8; length.unwrap_or_default()];
        stream.read_exact(&mut body).await?;
        self.requests.lock().await.push(format!("{head}{}", String::from_utf8_lossy(&body)));
        Ok(head)
    }

    async fn respond(&self, mut stream: impl AsyncWrite + Unpin, head: &str) -> io::Result<()> {
        let response = (self.script)(head);
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await
    }
}

/// Each line of `headers` must end with CR LF.
pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

fn acceptor(ca: &Ca) -> TlsAcceptor {
    let identity = ca.sign(HOST, &[HOST], Validity::Always).unwrap();
    let certificate = CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    TlsAcceptor::from(Arc::new(builder.with_single_cert(vec![certificate], key).unwrap()))
}
