// SPDX-License-Identifier: Apache-2.0
//! Terminates TLS for a service. Callers are not asked for a client certificate, because the service could not use it
//! to log in to the brokers.
use std::sync::Arc;
use std::{fmt, io};

use odradek_security::Certificate;
use odradek_wire::client::{TlsFiles, TlsFilesError};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The content of the largest TLS record (RFC 8446, section 5.1).
const RECORD_BYTES: usize = 16 << 10;
/// What TLS adds to the buffers of a connection: a record to send, a received one, its plain text, and the keys.
pub const TLS_BUFFER_BYTES: usize = 3 * RECORD_BYTES + (4 << 10);

/// A certificate with its key. Clones share them.
#[derive(Clone, Debug)]
pub struct ServerCertificate {
    config: Arc<ServerConfig>,
    /// In seconds since 1970.
    pub(crate) expires_at: i64,
}

impl ServerCertificate {
    /// `certificate` may be followed by intermediate ones.
    ///
    /// # Errors
    /// Fails if the certificate or the key is missing or malformed, or if the key is encrypted or belongs to another
    /// certificate.
    pub fn from_pem(certificate: Vec<u8>, key: Vec<u8>) -> Result<Self, TlsFilesError> {
        let (chain, key) = TlsFiles { certificate, key, client_ca: None }.certificate_and_key()?;
        let unusable = |error: &dyn fmt::Display| TlsFilesError::Unusable(error.to_string());
        let expires_at = Certificate::parse(&chain[0]).map_err(|error| unusable(&error))?.not_after;
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| unusable(&error))?;
        Ok(Self { config: Arc::new(config), expires_at })
    }

    /// Performs the handshake.
    pub(crate) async fn accept(self, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let mut stream = TlsAcceptor::from(self.config).accept(socket).await?;
        stream.get_mut().1.set_buffer_limit(Some(RECORD_BYTES));
        Ok(stream)
    }
}
