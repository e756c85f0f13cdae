// SPDX-License-Identifier: Apache-2.0
//! The kinds of HTTP services, and their fixed properties, such as names and ports. These do not depend on the spec,
//! and are all that the operator needs to remove a service.

use odradek_crds::names;

/// A kind of HTTP service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceKind {
    SchemaRegistry,
    RestProxy,
    Console,
}

/// The names and the port of a kind, which the methods of [`ServiceKind`] describe.
struct Names {
    field: &'static str,
    component: &'static str,
    title: &'static str,
    command: &'static str,
    condition: &'static str,
    label: &'static str,
    port: i32,
}

impl ServiceKind {
    /// All kinds, each after those that it uses.
    pub const ALL: [Self; 3] = [Self::SchemaRegistry, Self::RestProxy, Self::Console];

    fn names(self) -> Names {
        match self {
            Self::SchemaRegistry => Names {
                field: "spec.schemaRegistry",
                component: "schema-registry",
                title: "schema registry",
                command: "registry",
                condition: "SchemaRegistryReady",
                label: names::SCHEMA_REGISTRY_LABEL,
                port: names::SCHEMA_REGISTRY_PORT,
            },
            Self::RestProxy => Names {
                field: "spec.restProxy",
                component: "rest-proxy",
                title: "REST proxy",
                command: "rest-proxy",
                condition: "RestProxyReady",
                label: names::REST_PROXY_LABEL,
                port: names::REST_PROXY_PORT,
            },
            Self::Console => Names {
                field: "spec.console",
                component: "console",
                title: "console",
                command: "console",
                condition: "ConsoleReady",
                label: names::CONSOLE_LABEL,
                port: names::CONSOLE_PORT,
            },
        }
    }

    /// Path of its field in a Cluster.
    pub fn field(self) -> &'static str {
        self.names().field
    }

    /// Name of its container, and the last part of the name of its objects.
    pub fn component(self) -> &'static str {
        self.names().component
    }

    /// The command of the program `odradek` that runs it.
    pub fn command(self) -> &'static str {
        self.names().command
    }

    /// Type of its condition.
    pub fn condition(self) -> &'static str {
        self.names().condition
    }

    /// The label of its pods whose value is the name of the Cluster.
    pub fn label(self) -> &'static str {
        self.names().label
    }

    /// Port of its pods and its Service.
    pub fn port(self) -> i32 {
        self.names().port
    }

    /// Its name in messages.
    pub fn title(self) -> &'static str {
        self.names().title
    }

    /// Name of its objects.
    pub fn name(self, cluster: &str) -> String {
        names::http_service(cluster, self.component())
    }

    /// Name of the Secret with its certificate.
    pub fn certificate(self, cluster: &str) -> String {
        names::http_service_certificate(cluster, self.component())
    }

    /// Name of the headless Service by which its pods find each other, if they need one. Registries use their group.
    pub fn peers_service(self, cluster: &str) -> Option<String> {
        (self == Self::RestProxy).then(|| format!("{}-peers", self.name(cluster)))
    }

    /// Host name of its Service.
    pub fn host(self, cluster: &str, namespace: &str) -> String {
        format!("{}.{namespace}.svc", self.name(cluster))
    }

    /// Its address under this host name.
    pub fn url(self, host: &str, has_tls: bool) -> String {
        format!("{}://{host}:{}", if has_tls { "https" } else { "http" }, self.port())
    }

    /// Whether several pods serve together, and forward requests to each other. They have a disruption budget, and are replaced
    /// one by one. Otherwise the old pod ends first: a console must not go on showing what new masks hide.
    pub fn is_replicated(self) -> bool {
        matches!(self, Self::SchemaRegistry | Self::RestProxy)
    }

    /// Whether its pods have a Role and a token of Kubernetes.
    pub fn reads_resources(self) -> bool {
        self == Self::Console
    }

    /// Whether it is a client of the schema registry.
    pub fn uses_registry(self) -> bool {
        matches!(self, Self::RestProxy | Self::Console)
    }
}
