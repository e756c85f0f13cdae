// SPDX-License-Identifier: Apache-2.0
//! The control socket between `odradek dev broker` and a running `odradek dev`, and its protocol. Each connection
//! carries one request and one response, each as a line of JSON.
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::cluster::{BrokerRow, Cluster, RESTART_TIMEOUT};
use super::plan::Plan;

/// Environment variable with the path of the control socket. `odradek dev --exec` sets it for its command.
pub(super) const CONTROL_VARIABLE: &str = "ODRADEK_DEV_CONTROL";
/// Maximum size of a request; actual ones have up to 40 bytes.
const MAX_REQUEST_BYTES: u64 = 1024;
/// Maximum size of a response: 16 brokers with paths of the maximum length, 4096 bytes.
const MAX_RESPONSE_BYTES: u64 = 128 * 1024;
/// Timeout for sending or receiving a message between processes of one machine.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a request. The longest one is a restart: up to 11 s for the kill, then the wait until the broker is
/// ready. A stop can take equally long.
const REQUEST_TIMEOUT: Duration = RESTART_TIMEOUT.saturating_add(Duration::from_secs(20));
/// Maximum number of concurrent requests, one per broker. Further connections wait.
const MAX_CONNECTIONS: usize = super::MAX_BROKERS as usize;
/// File name extension of control sockets.
const EXTENSION: &str = ".sock";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verb", rename_all = "camelCase", deny_unknown_fields)]
pub(super) enum Request {
    List {},
    Stop { broker: i32 },
    Kill { broker: i32 },
    Pause { broker: i32 },
    Resume { broker: i32 },
    Restart { broker: i32 },
}

/// The response: the state of all brokers afterwards, or an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Response {
    Brokers(Vec<BrokerRow>),
    Error(String),
}

// === server, in `odradek dev` ===

/// A listening control socket. Dropping it removes the file.
#[derive(Debug)]
pub(super) struct ControlSocket {
    path: PathBuf,
    serving: AbortHandle,
}

impl ControlSocket {
    /// Serves requests at `path`, or in the default directory. If the default directory is not writable, there is
    /// no control socket, and the brokers run without one.
    pub(super) fn open(path: Option<&Path>, plan: &Plan, cluster: Arc<Cluster>) -> anyhow::Result<Option<Self>> {
        let opened = if let Some(path) = path {
            listen(path).with_context(|| format!("--control {}", path.display()))?
        } else {
            let name = format!("{}{EXTENSION}", plan.brokers[0].address());
            match default_directory(true).and_then(|folder| listen(&folder.join(name))) {
                Ok(opened) => opened,
                Err(error) => {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "cannot create the control socket; `odradek dev broker` is unavailable"
                    );
                    return Ok(None);
                }
            }
        };
        let (path, listener) = opened;
        let serving = tokio::spawn(serve(listener, cluster)).abort_handle();
        Ok(Some(Self { path, serving }))
    }

    /// The path of the socket.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        self.serving.abort();
        // A stale file is replaced by the next `odradek dev` with the same address.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// The default directory, private to this user: in XDG_RUNTIME_DIR, or else in the temporary directory.
fn default_directory(create: bool) -> anyhow::Result<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let folder = match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(runtime) if !runtime.is_empty() => PathBuf::from(runtime).join("odradek-dev"),
        _ => std::env::temp_dir().join(format!("odradek-dev-{user}")),
    };
    if create {
        match std::fs::DirBuilder::new().mode(0o700).create(&folder) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error).with_context(|| folder.display().to_string()),
        }
    }
    // Another user with write access could replace the socket.
    if let Ok(found) = std::fs::symlink_metadata(&folder) {
        let is_ours = found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0;
        ensure!(is_ours, "{} is not a directory that only this user can write to", folder.display());
    }
    Ok(folder)
}

fn listen(path: &Path) -> anyhow::Result<(PathBuf, UnixListener)> {
    let path = std::path::absolute(path)?;
    // The default name has the broker's port, which this process has bound. Only a path from --control may be in use.
    if std::os::unix::net::UnixStream::connect(&path).is_ok() {
        bail!("another `odradek dev` is using {}", path.display());
    }
    if std::fs::symlink_metadata(&path).is_ok_and(|found| std::os::unix::fs::FileTypeExt::is_socket(&found.file_type()))
    {
        std::fs::remove_file(&path)?;
    }
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok((path, listener))
}

async fn serve(listener: UnixListener, cluster: Arc<Cluster>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let cluster = Arc::clone(&cluster);
                tokio::spawn(async move {
                    if let Err(error) = handle_connection(stream, &cluster).await {
                        tracing::debug!(%error, "control connection failed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                // Usually the process has no free file descriptors for a moment.
                tracing::warn!(%error, "cannot accept a control connection; retrying");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn handle_connection(stream: UnixStream, cluster: &Cluster) -> anyhow::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut line = String::new();
    timeout(TRANSFER_TIMEOUT, BufReader::new(reader.take(MAX_REQUEST_BYTES)).read_line(&mut line)).await??;
    let response = match serde_json::from_str(&line) {
        Ok(request) => match execute(request, cluster).await {
            Ok(()) => Response::Brokers(cluster.list()),
            Err(error) => Response::Error(format!("{error:#}")),
        },
        Err(error) => Response::Error(format!("invalid request: {error}")),
    };
    let mut line = serde_json::to_vec(&response)?;
    line.push(b'\n');
    timeout(TRANSFER_TIMEOUT, writer.write_all(&line)).await??;
    Ok(())
}

async fn execute(request: Request, cluster: &Cluster) -> anyhow::Result<()> {
    match request {
        Request::List {} => Ok(()),
        Request::Stop { broker } => cluster.stop_broker(broker).await,
        Request::Kill { broker } => cluster.kill(broker).await,
        Request::Pause { broker } => cluster.pause(broker).await,
        Request::Resume { broker } => cluster.resume(broker).await,
        Request::Restart { broker } => cluster.restart(broker).await,
    }
}

// === client, in `odradek dev broker` ===

/// Connects to the socket at `path`, or to the only active one in the default directory.
pub(super) async fn connect(path: Option<&Path>) -> anyhow::Result<UnixStream> {
    if let Some(path) = path {
        let context = || format!("no running `odradek dev` at {}", path.display());
        return UnixStream::connect(path).await.with_context(context);
    }
    let folder = default_directory(false)?;
    let mut found = Vec::new();
    let entries = match std::fs::read_dir(&folder) {
        Ok(entries) => Some(entries),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(error).with_context(|| folder.display().to_string()),
    };
    for entry in entries.into_iter().flatten() {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == &EXTENSION[1..])
            && let Ok(stream) = UnixStream::connect(&path).await
        {
            found.push((path, stream));
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    if found.len() > 1 {
        let paths: Vec<String> = found.iter().map(|(path, _)| format!("--control {}", path.display())).collect();
        bail!("several `odradek dev` are running; choose one: {}", paths.join(", or "));
    }
    let (_, stream) =
        found.pop().context("no running `odradek dev` found; if it was started with --control, pass the same path")?;
    Ok(stream)
}

/// Sends a request and waits for the response.
pub(super) async fn request(stream: UnixStream, request: Request) -> anyhow::Result<Vec<BrokerRow>> {
    let (reader, mut writer) = stream.into_split();
    let mut bytes = Vec::new();
    serde_json::to_writer(&mut bytes, &request)?;
    bytes.push(b'\n');
    let mut line = String::new();
    let exchange = async {
        writer.write_all(&bytes).await?;
        BufReader::new(reader.take(MAX_RESPONSE_BYTES)).read_line(&mut line).await
    };
    timeout(REQUEST_TIMEOUT, exchange)
        .await
        .context("`odradek dev` does not respond")?
        .context("`odradek dev` has closed the connection")?;
    ensure!(!line.is_empty(), "`odradek dev` has closed the connection");
    match serde_json::from_str(&line).context("invalid response; `odradek dev` may have another version")? {
        Response::Brokers(rows) => Ok(rows),
        Response::Error(error) => bail!(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_the_documented_format() {
        for (text, request) in [
            (r#"{"verb":"list"}"#, Request::List {}),
            (r#"{"verb":"stop","broker":2}"#, Request::Stop { broker: 2 }),
            (r#"{"verb":"kill","broker":1}"#, Request::Kill { broker: 1 }),
            (r#"{"verb":"restart","broker":0}"#, Request::Restart { broker: 0 }),
        ] {
            assert_eq!(serde_json::from_str::<Request>(text).unwrap(), request);
            assert_eq!(serde_json::to_string(&request).unwrap(), text);
        }
        for text in ["", "{}", r#"{"verb":"kill"}"#, r#"{"verb":"list","broker":1}"#, r#"{"verb":"stop"}"#, "[1]"] {
            assert!(serde_json::from_str::<Request>(text).is_err(), "{text}");
        }
    }

    #[tokio::test]
    async fn a_socket_is_private_to_its_user_and_a_stale_one_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.sock");
        let (_, first) = listen(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert!(listen(&path).unwrap_err().to_string().contains("another"));
        drop(first);
        assert!(listen(&path).is_ok());
        // A regular file is not replaced.
        let other = folder.path().join("file");
        std::fs::write(&other, "mine").unwrap();
        assert!(listen(&other).is_err());
        assert_eq!(std::fs::read_to_string(&other).unwrap(), "mine");
    }
}
