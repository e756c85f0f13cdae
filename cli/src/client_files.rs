// SPDX-License-Identifier: Apache-2.0
//! `odradek client-files`: writes the Secret of a `User` into a directory, for clients on this machine.
//!
//! The only contents of the Secret that the command prints are the user name and the addresses.
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::Secret;
use odradek_client::ScramMechanism;
use odradek_crds::names::ROTATE_ANNOTATION;
use odradek_crds::user::AuthenticationType;
use odradek_crds::{Cluster, User};
use odradek_plan::certificates::Identity;
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::cluster::client_access::{self, ClientListener};
use odradek_plan::cluster::http_service::ServiceKind;
use odradek_plan::conditions;
use odradek_plan::request_history::RequestHistory;
use odradek_plan::user::client_files::{
    self, CERTIFICATE, KEY, Login, PASSWORD, PROXY_URL, Proof, REGISTRY_URL, USERNAME,
};
use odradek_plan::user::secret;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;

use crate::kubectl::{Kind, KubectlOptions, Object};
use crate::output::{self, Output, escaped};
use crate::{next_steps, plugin};

const BOOTSTRAP_SERVERS: &str = "bootstrap-servers";
const PROPERTIES: &str = "client.properties";
const LIBRDKAFKA: &str = "librdkafka.conf";

const EXAMPLES: &str = "\
Examples:
  odradek client-files billing --namespace shop
  odradek topic list --command-config billing/client.properties
  kafka-topics.sh --list --command-config billing/client.properties \\
    --bootstrap-server \"$(cat billing/bootstrap-servers)\"
  kcat -F billing/librdkafka.conf -L

  After a new password or certificate:
    odradek client-files billing --namespace shop --overwrite";

/// Write the client files of a User on Kubernetes to a directory. Needs kubectl.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Name of the User.
    user: String,
    /// Directory for the files, which only you can read. Defaults to the name of the User.
    #[arg(short, long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Listener of the Cluster. Defaults to one that accepts the User, if possible from outside of Kubernetes.
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// Replace existing files whose content differs.
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    kubectl: KubectlOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// The JSON output, which `docs/reference/command-line.md` documents.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    username: String,
    dir: String,
    files: Vec<String>,
    /// `None` if the Cluster could not be read.
    listener: Option<String>,
    bootstrap_servers: String,
    /// Whether only clients inside Kubernetes reach the addresses.
    internal: bool,
    warnings: Vec<String>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let (kubectl, object) = (&arguments.kubectl, Object::new(Kind::User, &arguments.user));
    let user: User = read(kubectl, &object).await?;
    let mut secret: Secret = read(kubectl, &Object::secret(secret_name(&user, &object)?)).await?;
    let mut warnings = warnings(&user, &object, &secret);
    let reference = &user.spec.cluster_ref;
    let of_cluster = reference.namespace.as_ref().map_or_else(|| kubectl.clone(), |name| kubectl.in_namespace(name));
    let mut listener = None;
    match read::<Cluster>(&of_cluster, &Object::new(Kind::Cluster, &reference.name)).await {
        Ok(cluster) => {
            let (name, adapted) = for_listener(&user, &secret, &cluster, arguments.listener.as_deref())?;
            (listener, secret) = (Some(name), adapted);
        }
        Err(error) if arguments.listener.is_some() => return Err(error),
        // A team may read its Users, but not the Cluster in another namespace.
        Err(error) => warnings.push(format!("using the listener of the Secret: {}", next_steps::message(&error))),
    }
    let bootstrap_servers = text_of(&secret, BOOTSTRAP_SERVERS);
    let bootstrap_servers = bootstrap_servers.with_context(|| {
        format!("the Secret of {object} has no addresses; add a listener that accepts it to Cluster {}", reference.name)
    })?;
    let internal = is_internal(&bootstrap_servers);
    if internal {
        warnings.push(format!(
            "only clients inside Kubernetes reach {bootstrap_servers}, and kubectl port-forward does not help; other \
             clients need a listener of Cluster {} with the type nodeport, loadbalancer or tlsroute",
            reference.name
        ));
    } else {
        for (kind, file) in [(ServiceKind::SchemaRegistry, REGISTRY_URL), (ServiceKind::RestProxy, PROXY_URL)] {
            let Some(url) = text_of(&secret, file).filter(|url| is_internal(url)) else { continue };
            warnings.push(format!(
                "only clients inside Kubernetes reach the {} at {}; other clients need an Ingress, and its address in \
                 {}.publicUrl of Cluster {}",
                kind.title(),
                escaped(&url),
                kind.field(),
                reference.name
            ));
        }
    }

    let folder = std::path::absolute(arguments.dir.unwrap_or_else(|| arguments.user.into()))?;
    let username = text_of(&secret, USERNAME).unwrap_or_default();
    let librdkafka = text_of(&secret, LIBRDKAFKA).map(|settings| with_absolute_paths(&settings, &folder));
    let mut files: BTreeMap<_, _> = secret.data.into_iter().flatten().map(|(name, bytes)| (name, bytes.0)).collect();
    files.extend(librdkafka.map(|settings| (LIBRDKAFKA.to_owned(), settings.into_bytes())));
    write(&folder, &files, arguments.overwrite)?;

    for warning in &warnings {
        output::note(&format!("warning: {warning}"));
    }
    let (dir, files) = (folder.display().to_string(), files.into_keys().collect());
    let outcome = Outcome { username, dir, files, listener, bootstrap_servers, internal, warnings };
    output::print_result(arguments.output, &outcome, |outcome| text(outcome, &object))?;
    Ok(ExitCode::SUCCESS)
}

/// Reads an object by way of a JSON value, as `odradek dev` does, so that the program has one parser for each kind.
async fn read<T: DeserializeOwned>(kubectl: &KubectlOptions, object: &Object) -> Result<T> {
    serde_json::from_value(kubectl.get(object).await?)
        .with_context(|| format!("cannot read {object}; use the version of this program that the operator has"))
}

fn secret_name<'a>(user: &'a User, object: &Object) -> Result<&'a str> {
    ensure!(
        user.spec.authentication.type_ != AuthenticationType::OAuth,
        "{object} has the type oauth, and therefore no Secret; its clients get their tokens from the OAuth provider"
    );
    ensure!(
        user.spec.authentication.type_ != AuthenticationType::ServiceAccount,
        "{object} has the type service-account, and therefore no Secret; its pods mount the ConfigMap with its name"
    );
    user.status.as_ref().and_then(|status| status.secret.as_deref()).with_context(|| {
        let reason = not_ready(user).unwrap_or_default();
        format!("{object} has no Secret yet: {reason}; try again when its condition Ready is true")
    })
}

/// Why the User is not ready; `None` if it is.
fn not_ready(user: &User) -> Option<String> {
    let status = user.status.as_ref().filter(|status| status.observed_generation >= user.metadata.generation);
    match status.and_then(|status| conditions::find(&status.conditions, "Ready")) {
        Some(ready) if ready.status == "True" => None,
        Some(ready) => Some(escaped(&format!("{}: {}", ready.reason, ready.message))),
        None => Some("the operator has not processed its spec".to_owned()),
    }
}

/// Why the files may not work, or not for long.
fn warnings(user: &User, object: &Object, secret: &Secret) -> Vec<String> {
    let mut warnings: Vec<_> =
        not_ready(user).map(|reason| format!("{object} is not ready: {reason}")).into_iter().collect();
    let requested = user.metadata.annotations.as_ref().and_then(|all| all.get(ROTATE_ANNOTATION));
    if RequestHistory::of_rotations(secret).is_new(requested.map(String::as_str)) {
        warnings.push(format!(
            "the operator has yet to replace the credential of {object}, as the annotation {ROTATE_ANNOTATION} requests; \
             write the files again after that"
        ));
    }
    warnings
}

/// Chooses a listener. Returns its name, and the Secret that the operator would write for it.
fn for_listener(user: &User, secret: &Secret, cluster: &Cluster, wanted: Option<&str>) -> Result<(String, Secret)> {
    let name = user.metadata.name.as_deref().unwrap_or_default();
    let file = |key: &str| {
        text_of(secret, key)
            .with_context(|| format!("Secret {name} has no {key} yet; try again when User {name} is ready"))
    };
    let (password, identity);
    let proof = match user.spec.authentication.type_ {
        AuthenticationType::Tls => {
            identity = Identity { certificate: file(CERTIFICATE)?, key: file(KEY)? };
            Proof::Certificate(&identity)
        }
        type_ => {
            password = file(PASSWORD)?;
            let is_sha_256 = type_ == AuthenticationType::ScramSha256;
            Proof::Password(&password, if is_sha_256 { ScramMechanism::Sha256 } else { ScramMechanism::Sha512 })
        }
    };
    let all = client_access::listeners(cluster);
    let among = |is_candidate: &dyn Fn(&ClientListener) -> bool| {
        let candidates: Vec<_> = all.iter().filter(|listener| is_candidate(listener)).cloned().collect();
        client_files::listener(&proof, &candidates).cloned()
    };
    let chosen = match wanted {
        Some(wanted) => among(&|listener| listener.name == wanted),
        None => among(&|listener| !is_internal(&listener.bootstrap_servers)).or_else(|| among(&|_| true)),
    };
    let Some(listener) = chosen else {
        let names = all.iter().map(|listener| listener.name.as_str());
        let usable: Vec<_> = names.filter(|name| among(&|listener| listener.name == *name).is_some()).collect();
        let next_step = if usable.is_empty() {
            "add one to its spec.listeners".to_owned()
        } else {
            format!("choose --listener {}", usable.join(" or "))
        };
        let (cluster, wanted) = (&user.spec.cluster_ref.name, wanted.map_or_default(|name| format!(" {name}")));
        bail!(
            "Cluster {cluster} has no listener{wanted} with an address that accepts {}; {next_step}",
            proof.description()
        );
    };
    let files = client_files::files(&Login { username: &user.username(), proof }, Some(&listener));
    let mut random = [0; 32];
    getrandom::fill(&mut random).context("the system has no random numbers")?;
    let secret = secret::build(user, BTreeMap::new(), &files, Some(secret), &random);
    Ok((listener.name, secret.context("cannot build the key store")?))
}

/// Whether the addresses are those of a Service, which only the DNS of Kubernetes knows.
fn is_internal(addresses: &str) -> bool {
    addresses.contains(".svc:")
}

/// Makes a `librdkafka.conf` of a User's Secret work in every working directory, if the files are in `folder`.
pub(crate) fn with_absolute_paths(settings: &str, folder: &Path) -> String {
    let adapt = |line: &str| match line.split_once('=') {
        Some((name, file)) if name.ends_with(".location") => format!("{name}={}\n", folder.join(file).display()),
        _ => format!("{line}\n"),
    };
    settings.lines().map(adapt).collect()
}

/// Writes files that only the user can read. Without `overwrite`, writes none if one exists with another content. The API
/// server accepts only names without a folder as keys of a Secret.
fn write(folder: &Path, files: &BTreeMap<String, Vec<u8>>, overwrite: bool) -> Result<()> {
    let differs = |name: &str, content: &[u8]| match std::fs::read(folder.join(name)) {
        Ok(present) => present != content,
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    };
    let different: Vec<_> =
        files.iter().filter(|(name, content)| differs(name, content)).map(|(name, _)| name.as_str()).collect();
    ensure!(
        overwrite || different.is_empty(),
        "nothing was written, since {} has other versions of {}; replace them with --overwrite, or choose another --dir",
        folder.display(),
        different.join(", ")
    );
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.with_context(|| format!("cannot create the folder {}; choose another --dir", folder.display()))?;
    for (name, content) in files {
        let path = folder.join(name);
        // The new file has the mode 0600. It replaces the old one at once, whose mode or link target does not matter.
        let written = NamedTempFile::new_in(folder).and_then(|mut file| {
            file.write_all(content)?;
            file.persist(&path).map_err(|error| error.error)
        });
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

fn text(outcome: &Outcome, object: &Object) -> String {
    let Outcome { dir, files, listener, bootstrap_servers, .. } = outcome;
    let listener = listener.as_ref().map_or_default(|name| format!(" (listener {name})"));
    let (files, addresses) = (files.join(", "), escaped(bootstrap_servers));
    let text = format!("wrote the files of {object} to {dir}: {files}\nbootstrap servers{listener}: {addresses}\n");
    if outcome.internal {
        return text;
    }
    let properties = Path::new(dir).join(PROPERTIES);
    let command = odradek_admin::Command::new("topic list").option("--command-config", properties.display());
    text + &plugin::adapt(format!("\nTry them:\n  {command}\n"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_paths_get_the_folder() {
        let adapted = with_absolute_paths("sasl.password=a.location=b\nssl.ca.location=ca.crt\n", Path::new("/x y"));
        assert_eq!(adapted, "sasl.password=a.location=b\nssl.ca.location=/x y/ca.crt\n");
    }

    #[test]
    fn a_secret_gets_neither_the_mode_nor_the_link_target_of_an_old_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        std::fs::write(path("public"), "old").unwrap();
        std::fs::set_permissions(path("public"), std::fs::Permissions::from_mode(0o644)).unwrap();
        std::os::unix::fs::symlink(path("public"), path("password")).unwrap();
        let files = ["ca.crt", "password"].map(|name| (name.to_owned(), b"new".to_vec())).into();

        let error = write(folder.path(), &files, false).unwrap_err().to_string();
        assert!(error.contains("other versions of password; replace them with --overwrite"), "{error}");
        assert!(!path("ca.crt").exists());
        write(folder.path(), &files, true).unwrap();
        assert_eq!(std::fs::read_to_string(path("public")).unwrap(), "old");
        assert_eq!(std::fs::symlink_metadata(path("password")).unwrap().permissions().mode() & 0o777, 0o600);
        write(folder.path(), &files, false).expect("the same content is no reason for an error");
    }
}
