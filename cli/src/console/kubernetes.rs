// SPDX-License-Identifier: Apache-2.0
//! Reads a `Cluster`, and the resources that refer to it, for the console. On a laptop it runs kubectl. In a pod it
//! uses HTTPS, because the image does not contain kubectl.
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures::future::BoxFuture;
use odradek_client::Tls;
use odradek_console::{ClusterStatus, ConnectorSummary, Owner, Owners, Platform};
use odradek_crds::{GROUP, VERSION};
use odradek_http::HttpClient;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::connector::summary;
use crate::kubectl::{Kind, KubectlOptions, Object};
use crate::{next_steps, status};

/// Where Kubernetes mounts the credentials of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Resources in one response, as kubectl asks for them.
const PAGE_SIZE: usize = 500;
/// Size of a response: [`PAGE_SIZE`] resources of 16 KiB, several times the usual size.
const MAX_RESPONSE: usize = 8 * 1024 * 1024;
/// Timeout of a request to the API server.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The resources of one Cluster.
#[derive(Debug)]
pub(super) struct Kubernetes {
    cluster: String,
    kubectl: KubectlOptions,
    /// Is used instead of kubectl.
    api_server: Option<ApiServer>,
}

/// The API server, as a pod reaches it.
#[derive(Debug)]
struct ApiServer {
    url: String,
    /// The folder with the files `token`, `ca.crt` and `namespace`. Kubernetes renews them, so each request reads them.
    account: PathBuf,
}

/// The fields of a list that the console needs. The operator can be older or newer than this program.
#[derive(Debug, Deserialize)]
struct List<T> {
    metadata: Metadata,
    items: Vec<T>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Item {
    kind: String,
    metadata: Metadata,
    spec: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    namespace: String,
    /// Of a list: where its next page begins. Empty at the end.
    r#continue: String,
}

impl Kubernetes {
    pub(super) fn new(cluster: String, kubectl: KubectlOptions) -> Self {
        let api_server = if kubectl.names_kubeconfig() { None } else { ApiServer::of_this_pod() };
        Self { cluster, kubectl, api_server }
    }

    async fn read_status(&self) -> Result<ClusterStatus> {
        let resource = match &self.api_server {
            Some(server) => server.get(self.kubectl.namespace(), &format!("clusters/{}", self.cluster)).await?,
            None => self.kubectl.get(&Object::new(Kind::Cluster, &self.cluster)).await?,
        };
        Ok(status::for_console(resource))
    }

    async fn read_owners(&self) -> Result<Owners> {
        let mut owners = Owners::default();
        self.list(&[Kind::Topic, Kind::User, Kind::Group], |items| add_owners(&mut owners, &self.cluster, items))
            .await?;
        Ok(owners)
    }

    async fn read_connectors(&self) -> Result<Vec<ConnectorSummary>> {
        let (mut connects, mut connectors) = (Vec::new(), Vec::new());
        let add = |items: Vec<Value>| {
            for item in items {
                let namespace = item["metadata"]["namespace"].as_str().unwrap_or_default();
                if item["kind"] == Kind::Connector.name() {
                    connectors.push(summary::of(&item));
                } else if refers_to(&item["spec"], &self.cluster, namespace) {
                    connects.extend(item["metadata"]["name"].as_str().map(str::to_owned));
                }
            }
        };
        self.list(&[Kind::Connect, Kind::Connector], add).await?;
        connectors.retain(|connector| connects.contains(&connector.connect));
        Ok(connectors)
    }

    /// Gives each page of the resources in the namespace to `add`.
    async fn list<T: DeserializeOwned>(&self, kinds: &[Kind], mut add: impl FnMut(Vec<T>)) -> Result<()> {
        let Some(server) = &self.api_server else {
            return self.kubectl.list(kinds).await.map(|list: List<T>| add(list.items));
        };
        for plural in kinds.iter().map(|kind| kind.plural()) {
            let mut next = String::new();
            loop {
                // The token is base64 for URLs.
                let path = format!("{plural}?limit={PAGE_SIZE}&continue={next}");
                let list: List<T> = server.get(self.kubectl.namespace(), &path).await?;
                add(list.items);
                next = list.metadata.r#continue;
                if next.is_empty() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl Platform for Kubernetes {
    fn status(&self) -> BoxFuture<'_, Result<Option<ClusterStatus>, String>> {
        Box::pin(async { self.read_status().await.map(Some).map_err(|error| next_steps::message(&error)) })
    }

    fn owners(&self) -> BoxFuture<'_, Result<Owners, String>> {
        Box::pin(async { self.read_owners().await.map_err(|error| next_steps::message(&error)) })
    }

    fn connectors(&self) -> Option<BoxFuture<'_, Result<Vec<ConnectorSummary>, String>>> {
        Some(Box::pin(async { self.read_connectors().await.map_err(|error| next_steps::message(&error)) }))
    }
}

fn refers_to(spec: &Value, cluster: &str, namespace: &str) -> bool {
    let reference = &spec["clusterRef"];
    reference["name"] == cluster && reference["namespace"].as_str().is_none_or(|named| named == namespace)
}

/// Adds the resources that refer to this Cluster of their own namespace.
fn add_owners(owners: &mut Owners, cluster: &str, items: Vec<Item>) {
    for Item { kind, metadata: Metadata { name, namespace, .. }, spec } in items {
        if !refers_to(&spec, cluster, &namespace) {
            continue;
        }
        // As `Topic::topic_name`, `Group::group_name` and `User::username`.
        let (owned, kafka_name) = match Kind::from_name(&kind) {
            Some(Kind::Topic) => (&mut owners.topics, spec["topicName"].as_str().unwrap_or(&name).to_owned()),
            Some(Kind::Group) => (&mut owners.groups, spec["groupName"].as_str().unwrap_or(&name).to_owned()),
            Some(Kind::User) if spec["authentication"]["type"] == "tls" => (&mut owners.users, format!("CN={name}")),
            Some(Kind::User) if spec["authentication"]["type"] == "service-account" => {
                (&mut owners.users, odradek_security::service_account::user_name(&namespace, &name))
            }
            Some(Kind::User) => {
                (&mut owners.users, spec["authentication"]["username"].as_str().unwrap_or(&name).to_owned())
            }
            Some(Kind::Cluster | Kind::Team | Kind::Connect | Kind::Connector | Kind::Capture | Kind::Mirror)
            | None => continue,
        };
        owned.insert(kafka_name, Arc::new(Owner { kind, name, namespace: Some(namespace), spec }));
    }
}

impl ApiServer {
    /// `None` outside of a pod, and in one without a service account.
    fn of_this_pod() -> Option<Self> {
        let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let url = format!("https://{host}:{}", std::env::var("KUBERNETES_SERVICE_PORT").ok()?);
        let account = PathBuf::from(SERVICE_ACCOUNT);
        account.join("token").exists().then_some(Self { url, account })
    }

    /// Reads a resource or a list of our API group. Without a namespace, it is that of the pod.
    async fn get<T: DeserializeOwned>(&self, namespace: Option<&str>, path: &str) -> Result<T> {
        let read = |name: &str| {
            let file = self.account.join(name);
            std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
        };
        let namespace = namespace.map_or_else(|| read("namespace"), |name| Ok(name.to_owned()))?;
        let url = format!("{}/apis/{GROUP}/{VERSION}/namespaces/{}/{path}", self.url, namespace.trim());
        let request = http::Request::get(url).header("authorization", format!("Bearer {}", read("token")?.trim()));
        let tls = Tls::from_pem(read("ca.crt")?.as_bytes())?;
        let client = HttpClient::direct(Some(tls.client_config()), TIMEOUT);
        let response = client.send(request.body(Bytes::new())?, MAX_RESPONSE).await?;
        if !response.status().is_success() {
            let status: Value = serde_json::from_slice(response.body()).unwrap_or_default();
            bail!(
                "the API server responded with {}: {}; the console needs permission to get its Cluster, and to list \
                 Topics, Users, Groups, Connects and Connectors, whose definitions must be installed",
                response.status(),
                status["message"].as_str().unwrap_or("no message")
            );
        }
        serde_json::from_slice(response.body()).context("unexpected response of the API server")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn item(kind: &str, name: &str, spec: &Value) -> Value {
        json!({"kind": kind, "metadata": {"name": name, "namespace": "shop"}, "spec": spec})
    }

    /// The response of an API server with two pages of Topics, which refuses the Cluster.
    fn respond(request: &str) -> (u16, Value) {
        assert!(request.contains("authorization: Bearer secret\r\n"), "{request}");
        let own = json!({"name": "demo"});
        let path = request.split(' ').nth(1).unwrap().strip_prefix("/apis/odradek.dev/v1alpha1/namespaces/shop/");
        let (items, next) = match path.unwrap() {
            "topics?limit=500&continue=" => (vec![item("Topic", "a", &json!({"clusterRef": own}))], "2"),
            "topics?limit=500&continue=2" => {
                let renamed = item("Topic", "b", &json!({"clusterRef": own, "topicName": "B_1"}));
                let others = [json!({"name": "other"}), json!({"name": "demo", "namespace": "other"})];
                let others = others.map(|other| item("Topic", "c", &json!({"clusterRef": other})));
                ([&[renamed][..], &others].concat(), "")
            }
            "users?limit=500&continue=" => {
                let user = |kind| item("User", kind, &json!({"clusterRef": own, "authentication": {"type": kind}}));
                (vec![user("tls"), user("scram-sha-512")], "")
            }
            "groups?limit=500&continue=" => {
                let renamed = item("Group", "h", &json!({"clusterRef": own, "groupName": "H_1"}));
                (vec![item("Group", "g", &json!({"clusterRef": own})), renamed], "")
            }
            _ => return (403, json!({"message": "clusters is forbidden"})),
        };
        (200, json!({"metadata": {"continue": next}, "items": items}))
    }

    #[tokio::test]
    async fn a_pod_reads_all_pages_with_its_token_and_keeps_the_resources_of_its_cluster() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = String::new();
                while !request.ends_with("\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let (status, body) = respond(&request);
                stream.write_all(format!("HTTP/1.0 {status} X\r\n\r\n{body}").as_bytes()).await.unwrap();
            }
        });
        let account = tempfile::tempdir().unwrap();
        let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
        for (name, content) in [("token", "secret\n"), ("namespace", "shop"), ("ca.crt", &authority)] {
            std::fs::write(account.path().join(name), content).unwrap();
        }
        let api_server = Some(ApiServer { url, account: account.path().to_owned() });
        let kubernetes = Kubernetes { cluster: "demo".to_owned(), kubectl: KubectlOptions::default(), api_server };
        let owners = kubernetes.owners().await.unwrap();
        assert_eq!(owners.topics.keys().collect::<Vec<_>>(), ["B_1", "a"]);
        assert_eq!(owners.users.keys().collect::<Vec<_>>(), ["CN=tls", "scram-sha-512"]);
        assert_eq!(owners.groups.keys().collect::<Vec<_>>(), ["H_1", "g"]);
        assert!(kubernetes.status().await.unwrap_err().contains("403 Forbidden: clusters is forbidden"));
    }
}
