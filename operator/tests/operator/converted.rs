// SPDX-License-Identifier: Apache-2.0
//! Tests of what `odradek convert` writes, with `kubectl` and a real API server.
//!
//! `ODRADEK_CONVERT_INPUT` names a further folder with Strimzi's resources, each file of which is converted alone.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use odradek_convert::Conversion;
use odradek_convert::resource::Target;
use odradek_convert::strimzi::{self, File, Options};
use odradek_crds::User;
use odradek_e2e::control_plane::ControlPlane;
use odradek_e2e::tools;
use odradek_harness::checkout;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::support::{TestEnvironment, cluster_condition};

/// Longer than any of the scripts takes, also on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(2);

const STRIMZI: &str = "
apiVersion: kafka.strimzi.io/v1beta2
kind: Kafka
metadata: {name: shop, namespace: strimzi}
spec:
  kafka:
    replicas: 1
    storage: {type: ephemeral}
    listeners: [{name: mutual, port: 9093, type: internal, tls: true, authentication: {type: tls}}]
  clientsCa: {generateCertificateAuthority: false}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: app, namespace: strimzi, labels: {strimzi.io/cluster: shop}}
spec: {authentication: {type: scram-sha-512}}
";

/// Creates the Secrets of two CAs, with Strimzi's type of key, subjects and extensions. That for clients is a chain.
const STRIMZI_CAS: &str = r#"
ca() {
  name=$1; shift
  openssl req -x509 -newkey rsa:2048 -nodes -sha512 -days 365 -subj "/O=io.strimzi/CN=$name v0" \
    -addext keyUsage=critical,keyCertSign,cRLSign -keyout $name.key -out $name.crt "$@"
}
ca cluster-ca
ca root
ca clients-ca -CA root.crt -CAkey root.key
cat clients-ca.crt root.crt > chain.crt
kubectl create secret generic -n strimzi shop-cluster-ca --from-file=ca.key=cluster-ca.key
kubectl create secret generic -n strimzi shop-cluster-ca-cert --from-file=ca.crt=cluster-ca.crt
kubectl create secret generic -n strimzi shop-clients-ca --from-file=ca.key=clients-ca.key
kubectl create secret generic -n strimzi shop-clients-ca-cert --from-file=ca.crt=chain.crt
"#;

/// Succeeds if a client that trusts the old cluster CA accepts the new broker, and the broker trusts only the clients CA.
const CHECK_CAS: &str = r"
kubectl get secret -n moved shop-0-tls -o 'jsonpath={.data.tls\.crt}' | base64 -d |
  openssl verify -CAfile cluster-ca.crt -purpose sslserver -verify_hostname shop-bootstrap.moved.svc
kubectl get secret -n moved shop-clients-ca-cert -o 'jsonpath={.data.ca\.crt}' | base64 -d | cmp - clients-ca.crt >&2
";

pub(crate) fn convert(text: String, namespace: &str) -> Conversion {
    let target = Target { namespace: Some(namespace.to_owned()), cluster: None };
    strimzi::convert(&[File { name: "input".to_owned(), text }], &Options { target, has_new_credentials: false })
        .unwrap()
}

/// Runs a script that has `kubectl` for this API server, in its temporary folder. Returns its output, or its errors.
async fn shell(plane: &ControlPlane, script: &str, input: &str) -> Result<String, String> {
    let mut command = Command::new("/bin/sh");
    command.args(["-euc", script]).env("KUBECONFIG", plane.kubeconfig());
    let kubectl = tools::kubernetes("kubectl").unwrap();
    command.env("PATH", format!("{}:{}", kubectl.parent().unwrap().display(), std::env::var("PATH").unwrap()));
    command.current_dir(plane.kubeconfig().parent().unwrap());
    command.env("KUBECACHEDIR", plane.kubeconfig().with_file_name("kubectl-cache"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).await.unwrap();
    let output = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await.unwrap().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// The files of a folder with this ending, as name and text.
fn files(folder: &Path, ending: &str) -> Vec<(String, String)> {
    let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path().display().to_string());
    let read = |name: String| (name.clone(), std::fs::read_to_string(name).unwrap());
    let files: Vec<_> = names.filter(|name| name.ends_with(ending)).map(read).collect();
    assert!(!files.is_empty(), "{} has no *{ending}", folder.display());
    files
}

pub(crate) async fn the_results_of_convert_are_accepted(plane: &ControlPlane, test: &TestEnvironment) {
    for namespace in ["events", "kafka", "further"] {
        test.beside(namespace).await;
    }
    let mut results = files(&checkout().join("cli/convert/samples"), ".output.yaml");
    if let Some(further) = std::env::var_os("ODRADEK_CONVERT_INPUT") {
        let inputs = files(Path::new(&further), ".yaml").into_iter();
        results.extend(inputs.map(|(name, text)| (name, convert(text, "further").yaml())));
    }
    for (name, yaml) in results {
        let created = shell(plane, "kubectl create --dry-run=server --validate=strict -f -", &yaml).await;
        assert_eq!(created.map(|lines| lines.lines().count()), Ok(yaml.matches("\nkind: ").count()), "{name}");
    }
}

pub(crate) async fn the_commands_of_convert_keep_the_cas_and_passwords(plane: &ControlPlane, test: &TestEnvironment) {
    let (old, new) = (test.beside("strimzi").await, test.beside("moved").await);
    let conversion = convert(STRIMZI.to_owned(), "moved");
    let script = conversion.commands.concat();
    shell(plane, STRIMZI_CAS, "").await.unwrap();
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "app"}, "stringData": {"other": "x"}});
    old.create::<Secret>(&secret.to_string()).await;
    let error = shell(plane, &script, "").await.unwrap_err();
    assert!(error.contains("password is not found"), "{error}");
    shell(plane, r#"kubectl patch secret app -n strimzi -p '{"stringData": {"password": "50%$x"}}'"#, "")
        .await
        .unwrap();

    shell(plane, &script, "").await.unwrap();
    shell(plane, "kubectl apply -f -", &conversion.yaml()).await.unwrap();
    assert_eq!(cluster_condition(&new.reconciled("shop").await, "CertificatesValid"), "True/Valid");
    shell(plane, CHECK_CAS, "").await.unwrap();
    let password = new.api::<User>().get("app").await.unwrap().spec.authentication.password.unwrap().secret_key_ref;
    let entries = new.api::<Secret>().get(&password.name).await.unwrap().data.unwrap();
    assert_eq!(entries[&password.key].0, b"50%$x");
}
