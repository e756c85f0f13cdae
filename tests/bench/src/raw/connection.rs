// SPDX-License-Identifier: Apache-2.0
//! Either end of a blocking connection with one request in flight, with or without TLS. The benchmark's librdkafka is built
//! without TLS.

use super::messages::TIMEOUT;
use anyhow::{Context, Result, ensure};
use odradek_harness::certificates::{Ca, Identity, Validity};
use odradek_harness::codec::FrameWriter;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

/// Twice the largest response, which contains 1 MiB for each of four partitions.
const MAX_FRAME_BYTES: usize = 8 << 20;
/// Without a buffer, rustls makes a system call for every 4 KiB.
const READ_BUFFER_BYTES: usize = 128 << 10;

/// A certificate for all servers, and the settings of both ends: TLS 1.3 with AES-256-GCM, which Java's clients prefer.
pub(crate) struct Tls {
    /// The certificate of the CA, in PEM.
    pub(crate) ca: String,
    /// Its subject is `CN=broker`.
    pub(crate) identity: Identity,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    pub(crate) fn new() -> Result<Self> {
        let ca = Ca::new("benchmark")?;
        let identity = ca.sign("broker", &["127.0.0.1", "localhost"], Validity::Always)?;
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.cipher_suites.retain(|suite| suite.suite() == rustls::CipherSuite::TLS13_AES_256_GCM_SHA384);
        let (provider, mut roots) = (Arc::new(provider), RootCertStore::empty());
        roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes())?)?;
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes())?];
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::from_pem_slice(identity.key.as_bytes())?)?;
        Ok(Self { ca: ca.pem(), identity, client: Arc::new(client), server: Arc::new(server) })
    }
}

/// Sends and receives whole frames.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    session: Option<rustls::Connection>,
}

impl Connection {
    pub(crate) fn connect(address: SocketAddr, tls: Option<&Tls>) -> Result<Self> {
        let stream =
            TcpStream::connect_timeout(&address, TIMEOUT).with_context(|| format!("connecting to {address}"))?;
        let session = tls.map(|tls| ClientConnection::new(Arc::clone(&tls.client), address.ip().into()));
        Self::new(stream, session.transpose()?.map(Into::into))
    }

    pub(crate) fn accept(stream: TcpStream, tls: Option<&Tls>) -> Result<Self> {
        let session = tls.map(|tls| ServerConnection::new(Arc::clone(&tls.server)));
        Self::new(stream, session.transpose()?.map(Into::into))
    }

    fn new(mut stream: TcpStream, mut session: Option<rustls::Connection>) -> Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        if let Some(session) = &mut session {
            // The buffer holds one frame at most.
            session.set_buffer_limit(None);
            session.complete_io(&mut stream).context("the TLS handshake")?;
        }
        Ok(Self { stream: BufReader::with_capacity(READ_BUFFER_BYTES, stream), session })
    }

    pub(crate) fn send(&mut self, frame: &[u8]) -> Result<()> {
        let Some(session) = &mut self.session else { return Ok(self.stream.get_mut().write_all(frame)?) };
        session.writer().write_all(frame)?;
        while session.wants_write() {
            session.write_tls(self.stream.get_mut())?;
        }
        Ok(())
    }

    /// Replaces `frame` with the next frame, including its size. Returns false if the peer has closed the connection.
    pub(crate) fn receive(&mut self, frame: &mut Vec<u8>) -> Result<bool> {
        let mut size = [0; 4];
        match self.read_exact(&mut size) {
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return Ok(false);
            }
            result => result?,
        }
        let length = 4 + u32::from_be_bytes(size) as usize;
        ensure!((8..=MAX_FRAME_BYTES).contains(&length), "a frame of {length} bytes");
        frame.resize(length, 0);
        frame[..4].copy_from_slice(&size);
        self.read_exact(&mut frame[4..])?;
        Ok(true)
    }

    /// Sends a request, and receives the frame of its response.
    pub(crate) fn exchange(&mut self, request: &[u8], response: &mut Vec<u8>) -> Result<()> {
        self.send(request)?;
        ensure!(self.receive(response)?, "the server closed the connection");
        Ok(())
    }

    /// Returns the response without its size and correlation id.
    pub(crate) fn call(&mut self, request: FrameWriter) -> Result<Vec<u8>> {
        let mut response = Vec::new();
        self.exchange(&request.finish(), &mut response)?;
        Ok(response.split_off(8))
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let Some(session) = &mut self.session else { return self.stream.read(buffer) };
        while session.wants_read() && session.read_tls(&mut self.stream)? > 0 {
            session.process_new_packets().map_err(std::io::Error::other)?;
        }
        session.reader().read(buffer)
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.get_ref().as_fd()
    }
}
