// SPDX-License-Identifier: Apache-2.0
//! `odradek download-plugins`: downloads the plugins of a Connect, as the init container of its pods.
//!
//! The operator copies this command's error message into the status. The path and query of a URL can contain tokens, so
//! the message shows only the server and the file name.
mod archive;
mod fetch;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use aws_lc_rs::digest::{self, Algorithm, SHA256, SHA512};
use clap::Args;
use odradek_crds::connect::{Artifact, CHECKSUM_MISMATCH, PLUGIN_DOWNLOAD_FAILED, Plugin};
use odradek_http::Url;
use thiserror::Error;

use crate::{next_steps, output};
use archive::Unpacker;

/// Maximum length of a file name that is taken from a URL. File systems allow 255 bytes.
const MAX_NAME_LENGTH: usize = 200;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Target directory. Each plugin gets a subdirectory, which replaces an existing one of the same name.
    #[arg(long)]
    folder: PathBuf,
    /// spec.plugins of a Connect.
    #[arg(long, value_name = "JSON")]
    plugins: String,
    /// spec.mavenRepository of a Connect.
    #[arg(long, value_name = "URL")]
    maven_repository: Option<String>,
    /// Also write an error to this file.
    #[arg(long, value_name = "FILE")]
    termination_log: Option<PathBuf>,
}

#[derive(Debug, Error)]
#[error(
    "{field}: the file has the checksum {actual}; compare it with that of the publisher, and correct the checksum or the address"
)]
struct ChecksumMismatch {
    field: String,
    actual: String,
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    // The first process of a container ignores signals for which it has no handler.
    let mut terminated = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let result = tokio::select! {
        result = Box::pin(install_all(&arguments)) => result,
        _ = terminated.recv() => bail!("stopped by a signal"),
    };
    let Err(error) = result else { return Ok(ExitCode::SUCCESS) };
    let reason = if error.is::<ChecksumMismatch>() { CHECKSUM_MISMATCH } else { PLUGIN_DOWNLOAD_FAILED };
    let line = format!("{reason}: {}", next_steps::message(&error));
    if let Some(path) = &arguments.termination_log
        && let Err(error) = fs::write(path, &line)
    {
        output::note(&format!("warning: cannot write {}: {error}", path.display()));
    }
    Err(anyhow!(line))
}

async fn install_all(arguments: &Arguments) -> Result<()> {
    // The parser's error may quote a URL.
    let plugins: Vec<Plugin> =
        serde_json::from_str(&arguments.plugins).ok().context("--plugins: expected spec.plugins as JSON")?;
    let mut unpacker = Unpacker::default();
    for (index, plugin) in plugins.iter().enumerate() {
        ensure!(is_file_name(&plugin.name), "spec.plugins[{index}].name: not the name of a folder; correct it");
        let folder = arguments.folder.join(&plugin.name);
        // A restarted init container finds the files of its previous attempt.
        if folder.exists() {
            fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
        }
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        for (position, artifact) in plugin.artifacts.iter().enumerate() {
            let path = format!("spec.plugins[{index}].artifacts[{position}]");
            // Artifacts cannot overwrite each other. Connect finds jars at any depth, and sorts them by path (`PluginUtils`).
            let target = folder.join(format!("{position:02}"));
            install(arguments, artifact, &path, &target, &mut unpacker).await?;
        }
    }
    Ok(())
}

/// `path` is that of the artifact in the Connect.
async fn install(
    arguments: &Arguments,
    artifact: &Artifact,
    path: &str,
    target: &Path,
    unpacker: &mut Unpacker,
) -> Result<()> {
    let field = format!("{path}.{}", if artifact.url.is_some() { "url" } else { "maven" });
    ensure!(artifact.sha256.is_some() || artifact.sha512.is_some(), "{path}.sha256: missing; add the checksum");
    let url = url_of(artifact, arguments.maven_repository.as_deref()).context(field.clone())?;
    let name = url.path().rsplit('/').next().filter(|name| is_file_name(name)).unwrap_or("artifact");
    let mut file = tempfile::tempfile_in(&arguments.folder).context("cannot create a temporary file")?;
    fetch::download(&url, &mut file).await.with_context(|| format!("{field}: cannot download {name}"))?;
    for (key, algorithm, expected) in [("sha256", &SHA256, &artifact.sha256), ("sha512", &SHA512, &artifact.sha512)] {
        let Some(expected) = expected else { continue };
        let actual = checksum(&mut file, algorithm).context(field.clone())?;
        if !actual.eq_ignore_ascii_case(expected) {
            bail!(ChecksumMismatch { field: format!("{path}.{key}"), actual });
        }
    }
    let size = output::size(file.metadata()?.len().try_into()?);
    unpacker.unpack(file, name, target).map_err(|error| {
        let kind = error.downcast_ref().map(io::Error::kind);
        let next_step = if matches!(kind, Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)) {
            "free space on the node"
        } else {
            "use another file, or put the plugin into spec.image"
        };
        // Errors can quote the archive, and Kubernetes keeps only the end of a long termination message.
        anyhow!("{field}: cannot unpack {name}: {:.300}; {next_step}", next_steps::message(&error))
    })?;
    output::note(&format!("installed {name} ({size}) in {}", target.display()));
    Ok(())
}

fn is_file_name(name: &str) -> bool {
    (1..=MAX_NAME_LENGTH).contains(&name.len())
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte))
}

fn url_of(artifact: &Artifact, repository: Option<&str>) -> Result<Url> {
    if let Some(url) = &artifact.url {
        return fetch::parse_url(url);
    }
    let repository = repository.context("needs spec.mavenRepository; add it")?.trim_end_matches('/');
    let parts: Vec<&str> = artifact.maven.as_deref().unwrap_or_default().split(':').collect();
    let (group, name, version, ending) = match parts[..] {
        [group, name, version] => (group, name, version, ".jar".to_owned()),
        [group, name, version, extension] => (group, name, version, format!(".{extension}")),
        [group, name, version, extension, classifier] => (group, name, version, format!("-{classifier}.{extension}")),
        _ => bail!("not valid; write group:artifact:version[:extension[:classifier]]"),
    };
    fetch::parse_url(&format!("{repository}/{}/{name}/{version}/{name}-{version}{ending}", group.replace('.', "/")))
}

/// In hexadecimal digits.
fn checksum(file: &mut File, algorithm: &'static Algorithm) -> io::Result<String> {
    let (mut context, mut buffer) = (digest::Context::new(algorithm), vec![0; 64 << 10]);
    file.rewind()?;
    while let length @ 1.. = file.read(&mut buffer)? {
        context.update(&buffer[..length]);
    }
    let mut digits = String::new();
    for byte in context.finish().as_ref() {
        let _ = write!(digits, "{byte:02x}");
    }
    Ok(digits)
}
