// SPDX-License-Identifier: Apache-2.0
//! The code that the commands which serve HTTP have in common: options, sockets, certificate files, logs and signals.
pub(crate) mod peers;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use odradek_assembly::config::LogConfig;
use odradek_assembly::logging;
use odradek_assembly::signals::StopSignals;
use odradek_client::ClientConfig;
use odradek_service::{Endpoints, PublicUrl, Server, ServerCertificate, StartError};
use tokio::sync::watch;

use crate::connection::{ClusterOptions, Files, RELOAD_INTERVAL};
use crate::output::{self, UsageError};

// Each command has `--listen` itself, with its own default.
#[derive(Clone, Debug, Args)]
pub(crate) struct ServiceOptions {
    /// An address that callers use besides localhost, such as that of a proxy; may be repeated.
    #[arg(long, value_name = "URL")]
    pub(crate) public_url: Vec<PublicUrl>,
    /// Require callers to log in with an account of the cluster. This is the default on a non-loopback address if the
    /// cluster uses SASL.
    #[arg(long)]
    pub(crate) login: bool,
    /// Serve other machines without a login: each caller has the permissions of --command-config.
    #[arg(long, conflicts_with = "login")]
    pub(crate) allow_anonymous: bool,
    /// Serve HTTPS with this certificate and its intermediate ones, in PEM. A changed file is used within 10 s.
    #[arg(long, value_name = "FILE", requires = "tls_key_file")]
    pub(crate) tls_cert_file: Option<PathBuf>,
    /// The unencrypted key of that certificate, in PEM.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_key_file: Option<PathBuf>,
    /// Address and port for /metrics, /livez and /readyz, without TLS and without a login.
    #[arg(long, value_name = "ADDR")]
    metrics_listen: Option<SocketAddr>,
}

impl ServiceOptions {
    /// Whether callers log in. `config` is that of `connection`.
    pub(crate) fn has_login(
        &self,
        listen: SocketAddr,
        connection: &ClusterOptions,
        config: &ClientConfig,
    ) -> Result<bool> {
        // The file needs no account of its own.
        if self.login && connection.path().is_none() {
            let problem = "--login needs a listener with SASL; name its settings with --command-config";
            return Err(UsageError(problem.to_owned()).into());
        }
        Ok(self.login || (self.is_shared(listen) && config.sasl.is_some() && !self.allow_anonymous))
    }

    /// Whether other machines can reach the service. A proxy makes a loopback address reachable for them.
    pub(crate) fn is_shared(&self, listen: SocketAddr) -> bool {
        !listen.ip().is_loopback() || self.public_url.iter().any(|url| !url.is_loopback())
    }

    /// These options with the values of `--login` and `--allow-anonymous` for one of several clusters.
    pub(crate) fn with_login(&self, login: bool, allow_anonymous: bool) -> Self {
        Self { login, allow_anonymous, ..self.clone() }
    }

    /// Binds the ports, and follows the files of the certificate. Needs a runtime.
    pub(crate) fn bind(&self, listen: SocketAddr) -> Result<Endpoints> {
        let paths = self.tls_cert_file.clone().zip(self.tls_key_file.clone());
        let files = paths.map(|(certificate, key)| CertificateFiles { certificate, key, read: Files::default() });
        let tls = files.map(CertificateFiles::watch).transpose()?;
        let sockets = vec![bind(listen, "--listen")?];
        let metrics = self.metrics_listen.map(|address| bind(address, "--metrics-listen")).transpose()?;
        if let Some(socket) = &metrics {
            tracing::info!(address = %socket.local_addr()?, "serving probes and metrics");
        }
        Ok(Endpoints { sockets, tls, metrics })
    }

    /// The address to show to the user.
    pub(crate) fn url(&self, endpoints: &Endpoints) -> Result<String> {
        let (scheme, socket) = (endpoints.scheme(), endpoints.sockets.first().context("no socket is bound")?);
        Ok(match (self.public_url.first(), socket.local_addr()?) {
            (Some(url), _) => url.to_string(),
            (None, address) if address.ip().is_unspecified() => format!("{scheme}://localhost:{}", address.port()),
            (None, address) => format!("{scheme}://{address}"),
        })
    }
}

/// Starts the log, and catches the signals that stop a service.
pub(crate) fn start_process() -> Result<StopSignals> {
    logging::start(&LogConfig::default())?;
    Ok(StopSignals::listen()?)
}

/// Announces the service of the command `name`, and stops it `stop_delay` after a signal. A second signal ends the delay.
pub(crate) async fn serve(
    name: &str,
    started: Result<Server, StartError>,
    url: &str,
    mut stop: StopSignals,
    stop_delay: Duration,
) -> Result<ExitCode> {
    let server = match started {
        Err(error @ StartError::Anonymous(_)) => return Err(UsageError(error.to_string()).into()),
        started => started?,
    };
    output::print(&format!("odradek {name} is ready: {url}\n"))?;
    tokio::select! {
        _ = stop.requested() => {}
        () = server.failed() => bail!("the {name} has stopped, for the reason above"),
    }
    server.drain();
    let _ = tokio::time::timeout(stop_delay, stop.requested()).await;
    server.stop().await;
    Ok(ExitCode::SUCCESS)
}

/// `[::]` stands for all addresses, also on a machine without IPv6.
pub(crate) fn bind(address: SocketAddr, option: &str) -> Result<TcpListener> {
    let bound = match TcpListener::bind(address) {
        Err(error) if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port()))
        }
        bound => bound,
    };
    bound.map_err(|error| anyhow!("cannot listen on {address}: {error}; choose another address with {option}"))
}

struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    /// The content at the last attempt, so that a wrong one is reported once.
    read: Files,
}

impl CertificateFiles {
    fn load(&mut self) -> Result<ServerCertificate> {
        self.read = Files::default();
        let (certificate, key) = (self.read.read(&self.certificate), self.read.read(&self.key));
        ServerCertificate::from_pem(certificate?, key?)
            .with_context(|| format!("cannot serve TLS with {} and {}", self.certificate.display(), self.key.display()))
    }

    fn watch(mut self) -> Result<watch::Receiver<ServerCertificate>> {
        let (sender, receiver) = watch::channel(self.load()?);
        if self.read.are_regular() {
            tokio::spawn(self.follow(sender));
        }
        Ok(receiver)
    }

    /// Publishes each usable change of the files while the channel has receivers.
    async fn follow(mut self, sender: watch::Sender<ServerCertificate>) {
        while tokio::time::timeout(RELOAD_INTERVAL, sender.closed()).await.is_err() {
            let reload = move || (self.read.have_changed().then(|| self.load()), self);
            let Ok((outcome, files)) = tokio::task::spawn_blocking(reload).await else { return };
            self = files;
            match outcome {
                None => {}
                Some(Ok(certificate)) => {
                    sender.send_replace(certificate);
                    tracing::info!("certificate changed; new connections use it");
                }
                Some(Err(error)) => {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "cannot use the changed certificate; keeping the old one"
                    );
                }
            }
        }
    }
}
