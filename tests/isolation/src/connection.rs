// SPDX-License-Identifier: Apache-2.0
//! A blocking client connection: from a chosen source address, with or without TLS, one request at a time. Each system
//! call has a timeout.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use odradek_wire::messages::FindCoordinatorRequest;
use odradek_wire::{Message, Request, RequestHeader, Text, frame};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// More than the largest response to the requests that are read here: an assignment of 30 MiB.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// Timeout for the creation of an internal topic, and the load of its coordinators.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(20);

/// The files that a client needs for TLS, in PEM format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TlsFiles {
    /// The authority that signs the brokers' certificates.
    pub(crate) authority: PathBuf,
    /// The client's certificate and its key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

impl TlsFiles {
    /// The settings of TLS connections. Each connection has a full handshake.
    pub(crate) fn load(&self) -> Result<Arc<ClientConfig>> {
        let mut authorities = RootCertStore::empty();
        authorities.add(CertificateDer::from_pem_file(&self.authority)?)?;
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(authorities);
        let mut config = match &self.identity {
            Some((certificate, key)) => {
                let chain = CertificateDer::pem_file_iter(certificate)?.collect::<Result<Vec<_>, _>>()?;
                builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(key)?)?
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

/// Connects from `source`. `limit` applies to the connection and to each later read and write.
///
/// # Errors
/// The broker refuses the connection, or its queue of new connections is full until the limit.
pub(crate) fn connect(source: Ipv4Addr, address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // Linux applies the timeout of writes to the connection too (socket(7)).
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, Some(limit))?;
    sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(limit))?;
    if source != Ipv4Addr::LOCALHOST {
        rustix::net::bind(&socket, &SocketAddr::from((source, 0)))?;
    }
    rustix::net::connect(&socket, &address)?;
    let stream = TcpStream::from(socket);
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(crate) struct Connection {
    stream: Stream,
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Connection {
    /// Uses the stream without encryption.
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self { stream: Stream::Plain(stream) }
    }

    /// Performs the TLS handshake.
    ///
    /// # Errors
    /// The broker's certificate is not valid for its address, or the broker does not answer in time.
    pub(crate) fn encrypted(stream: TcpStream, config: &Arc<ClientConfig>) -> Result<Self> {
        let name = ServerName::from(stream.peer_addr()?.ip());
        let mut stream = StreamOwned::new(ClientConnection::new(Arc::clone(config), name)?, stream);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).context("TLS handshake")?;
        }
        Ok(Self { stream: Stream::Tls(Box::new(stream)) })
    }

    /// Sends a request and reads the response.
    ///
    /// # Errors
    /// The broker closes the connection, or does not respond in time.
    pub(crate) fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        self.send(request, version).with_context(|| R::KEY.name())?;
        self.receive::<R>(version).with_context(|| R::KEY.name())
    }

    /// Sends a request.
    ///
    /// # Errors
    /// As for [`Self::call`].
    pub(crate) fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<()> {
        self.write_bytes(&encode(request, version)?)
    }

    /// Sends bytes that need not be a frame.
    pub(crate) fn write_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        match &mut self.stream {
            Stream::Plain(stream) => stream.write_all(bytes)?,
            Stream::Tls(stream) => {
                stream.write_all(bytes)?;
                stream.flush()?;
            }
        }
        Ok(())
    }

    /// The text that arrives before the end of the connection, an error or a timeout.
    pub(crate) fn read_until_closed(&mut self) -> String {
        let mut bytes = Vec::new();
        _ = match &mut self.stream {
            Stream::Plain(stream) => stream.read_to_end(&mut bytes),
            Stream::Tls(stream) => stream.read_to_end(&mut bytes),
        };
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Makes the broker create the coordinator of a group or a transactional id, and repeats `call` until it succeeds.
    ///
    /// # Errors
    /// The last error of `call`, if the coordinator does not serve in time.
    pub(crate) fn with_coordinator<T>(
        &mut self,
        key: &str,
        is_transactional_id: bool,
        call: impl Fn(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let (key, key_type) = (key.into(), is_transactional_id.into());
        self.call(&FindCoordinatorRequest { key, key_type, ..FindCoordinatorRequest::default() }, 3)?;
        let deadline = Instant::now() + COORDINATOR_TIMEOUT;
        loop {
            match call(self) {
                Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(20)),
                outcome => return outcome,
            }
        }
    }

    fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response> {
        let mut size = [0; frame::SIZE_LENGTH];
        self.read_exactly(&mut size)?;
        let mut response = vec![0; frame::check_size(size, MAX_RESPONSE_BYTES)?];
        self.read_exactly(&mut response)?;
        let (received, response) = frame::decode_response(Bytes::from(response), R::KEY, version)?;
        ensure!(received.correlation_id == CORRELATION_ID, "a response to another request");
        Ok(response)
    }

    fn read_exactly(&mut self, buffer: &mut [u8]) -> Result<()> {
        let read = match &mut self.stream {
            Stream::Plain(stream) => stream.read_exact(buffer),
            Stream::Tls(stream) => stream.read_exact(buffer),
        };
        // The result of a read after its timeout.
        ensure!(!read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock), "no response in time");
        Ok(read?)
    }

    /// The socket of a connection without encryption.
    pub(crate) fn into_socket(self) -> Option<TcpStream> {
        match self.stream {
            Stream::Plain(stream) => Some(stream),
            Stream::Tls(_) => None,
        }
    }
}

/// There is one request at a time.
const CORRELATION_ID: i32 = 1;

/// The frame of a request.
///
/// # Errors
/// The version lacks one of its fields.
pub(crate) fn encode<R: Request>(request: &R, version: i16) -> Result<Vec<u8>> {
    Ok(frame::encode_request(&header::<R>(version), request)?.concat())
}

fn header<R: Request>(version: i16) -> RequestHeader {
    debug_assert!(<R as Message>::has_version(version), "{} has no version {version}", R::NAME);
    RequestHeader {
        key: R::KEY,
        version,
        correlation_id: CORRELATION_ID,
        client_id: Some(Text::from_static("isolation")),
        via: None,
    }
}
