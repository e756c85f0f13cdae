// SPDX-License-Identifier: Apache-2.0
//! How the instances of a service verify each other's certificates.
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use odradek_client::Tls;
use odradek_service::PeerTls;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::sync::watch;

use crate::connection::{Files, RELOAD_INTERVAL};

#[derive(Debug, Args)]
pub(crate) struct PeerOptions {
    /// CA certificates for verifying the other instances, in PEM. By default the system's CAs and the ones
    /// in --tls-cert-file.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    peer_ca_file: Option<PathBuf>,
    /// The name in the other instances' certificates, if it is not the host by which they are reached.
    #[arg(long, value_name = "NAME", requires = "tls_cert_file", value_parser = parse_host)]
    peer_name: Option<String>,
}

impl PeerOptions {
    /// `None` without an own `certificate`. Needs a runtime.
    pub(crate) fn watch(self, certificate: Option<PathBuf>) -> Result<Option<PeerTls>> {
        let includes_system = self.peer_ca_file.is_none();
        let trust = self.peer_ca_file.or(certificate).map(|path| watch_trust(path, includes_system));
        Ok(trust.transpose()?.map(|trust| PeerTls { trust, name: self.peer_name }))
    }
}

pub(crate) fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim_matches(['[', ']']);
    ServerName::try_from(host)
        .map(|_| host.to_owned())
        .map_err(|_| "expected a host name or an IP address, without a port")
}

fn read_trust(files: &mut Files, path: &Path, includes_system: bool) -> Result<Tls> {
    *files = Files::default();
    let mut authorities: Vec<_> = CertificateDer::pem_slice_iter(&files.read(path)?).flatten().collect();
    if includes_system {
        authorities.extend(rustls_native_certs::load_native_certs().certs);
    }
    Tls::new(authorities).with_context(|| path.display().to_string())
}

/// Follows the file while the channel has receivers.
fn watch_trust(path: PathBuf, includes_system: bool) -> Result<watch::Receiver<Tls>> {
    let mut files = Files::default();
    let (sender, receiver) = watch::channel(read_trust(&mut files, &path, includes_system)?);
    tokio::spawn(async move {
        while tokio::time::timeout(RELOAD_INTERVAL, sender.closed()).await.is_err() {
            if files.are_regular() && files.have_changed() {
                match read_trust(&mut files, &path, includes_system) {
                    Ok(trust) => drop(sender.send_replace(trust)),
                    Err(error) => tracing::warn!(
                        error = format!("{error:#}"),
                        "cannot use the changed authorities; keeping the old ones"
                    ),
                }
            }
        }
    });
    Ok(receiver)
}
