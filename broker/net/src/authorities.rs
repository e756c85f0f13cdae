// SPDX-License-Identifier: Apache-2.0
//! Reads the certificate authorities that a broker trusts when it calls a server outside of its cluster.
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, read_small_file};
use odradek_http::trusting;
use odradek_platform::threads::on_blocking_thread;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

/// The authorities that Debian, Alpine and their descendants trust.
pub const SYSTEM_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The system's file has 200 KB.
const MAX_FILE_BYTES: usize = 1024 * 1024;

/// TLS settings that trust the authorities in a PEM file.
///
/// # Errors
/// Fails if the file cannot be read. If it is missing or contains no usable certificate, the error ends with `advice`.
pub async fn trusting_file(
    disk: &Arc<dyn Disk>,
    path: &Path,
    advice: &str,
) -> Result<Arc<ClientConfig>, Box<dyn Error + Send + Sync>> {
    let (disk, owned) = (Arc::clone(disk), path.to_owned());
    let file = on_blocking_thread(move || read_small_file(disk.as_ref(), &owned, MAX_FILE_BYTES)).await?;
    let file = file.unwrap_or_default();
    let mut authorities = RootCertStore::empty();
    // Systems also have certificates that rustls does not support.
    authorities.add_parsable_certificates(CertificateDer::pem_slice_iter(&file).flatten());
    if authorities.is_empty() {
        return Err(format!("{} has no certificate of an authority; {advice}", path.display()).into());
    }
    Ok(trusting(authorities))
}
