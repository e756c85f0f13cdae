// SPDX-License-Identifier: Apache-2.0
//! Command line and environment variables of the operator.

use std::net::SocketAddr;

use clap::{ArgAction, Parser, Subcommand, ValueEnum};
use odradek_plan::cluster::operator_settings::KAFKA_REPOSITORY;

/// The command line.
#[derive(Parser, Debug)]
#[command(name = "odradek-operator", version, about = "Manages Kafka clusters, topics and users on Kubernetes")]
pub struct CommandLine {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Run the operator: watch and reconcile Clusters, Topics, Groups and Users.
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<Options>),
    /// Print the CustomResourceDefinitions as YAML.
    #[command(after_help = "Example:\n  odradek-operator crds | kubectl apply --server-side -f -")]
    Crds,
}

const RUN_EXAMPLES: &str = "Examples:
  odradek-operator run
      in a pod, for all namespaces
  odradek-operator run --watch-namespaces team-a,team-b
      for some namespaces; needs a Role in each of them
  KUBECONFIG=~/.kube/config odradek-operator run --no-leader-election --http 127.0.0.1:8080
      on a developer's machine, with the cluster of the kubeconfig";

/// Log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable.
    Text,
    /// One JSON object per line.
    Json,
}

/// Options of `run`.
#[derive(Parser, Clone, Debug)]
pub struct Options {
    /// Namespaces to watch, separated by commas; all namespaces if empty.
    #[arg(long, env = "ODRADEK_WATCH_NAMESPACES", value_delimiter = ',', hide_env_values = true)]
    pub watch_namespaces: Vec<String>,

    /// Repository of the broker image. The tag is the version of the Cluster.
    /// Append @DIGEST to pin the image of the operator's own version.
    #[arg(long, env = "ODRADEK_BROKER_IMAGE", default_value = "localhost/odradek-broker")]
    pub broker_image: String,

    /// Repository of the image with the command odradek, which runs consoles and schema registries.
    /// The tag is the version of the operator. Append @DIGEST to pin the image.
    #[arg(long, env = "ODRADEK_CONSOLE_IMAGE", default_value = "localhost/odradek")]
    pub console_image: String,

    /// Repository of the image of Connect workers. Append @DIGEST to pin the image. Defaults to apache/kafka beside the
    /// broker image, or on Docker Hub if the broker image is local.
    #[arg(long, env = "ODRADEK_CONNECT_IMAGE")]
    pub connect_image: Option<String>,

    /// Pull policy of Odradek's images: Always, IfNotPresent or Never; the default of Kubernetes if empty.
    #[arg(long, env = "ODRADEK_BROKER_IMAGE_PULL_POLICY", value_parser = ["", "Always", "IfNotPresent", "Never"], default_value = "")]
    pub broker_image_pull_policy: String,

    /// Whether to write a NetworkPolicy for each Cluster.
    #[arg(long, env = "ODRADEK_NETWORK_POLICIES", action = ArgAction::Set, default_value_t = true)]
    pub network_policies: bool,

    /// Whether to write a PodDisruptionBudget for each Cluster.
    #[arg(long, env = "ODRADEK_POD_DISRUPTION_BUDGETS", action = ArgAction::Set, default_value_t = true)]
    pub pod_disruption_budgets: bool,

    /// Address and port for probes and metrics.
    #[arg(long, env = "ODRADEK_HTTP", default_value = "[::]:8080")]
    pub http: SocketAddr,

    /// Namespace of the operator's Lease for leader election.
    #[arg(long, env = "POD_NAMESPACE", default_value = "odradek-system")]
    pub namespace: String,

    /// Name of the leader election Lease. Operators that watch different namespaces need different Leases.
    #[arg(long, env = "ODRADEK_LEASE", default_value = "odradek-operator")]
    pub lease: String,

    /// Identity of this process in the Lease; usually the pod's name.
    #[arg(long, env = "POD_NAME", default_value = "odradek-operator")]
    pub identity: String,

    /// Disable leader election. Use this only if no other operator is running.
    #[arg(long, env = "ODRADEK_NO_LEADER_ELECTION")]
    pub no_leader_election: bool,

    /// Log format.
    #[arg(long, env = "ODRADEK_LOG_FORMAT", value_enum, default_value = "text")]
    pub log_format: LogFormat,
}

impl Options {
    /// The repository of the workers' image.
    pub fn connect_image(&self) -> String {
        self.connect_image.clone().unwrap_or_else(|| match self.broker_image.rsplit_once('/') {
            None | Some(("localhost", _)) => KAFKA_REPOSITORY.to_owned(),
            Some((registry, _)) => format!("{registry}/{KAFKA_REPOSITORY}"),
        })
    }

    /// The namespaces to watch; `None` for all.
    pub fn namespaces(&self) -> Option<Vec<String>> {
        let mut namespaces: Vec<String> =
            self.watch_namespaces.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect();
        namespaces.sort();
        namespaces.dedup();
        (!namespaces.is_empty()).then_some(namespaces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_use_the_registry_of_the_brokers_by_default() {
        for (option, expected) in [
            ("--broker-image=localhost/odradek-broker", "apache/kafka"),
            ("--broker-image=example.com/team/odradek-broker@sha256:a", "example.com/team/apache/kafka"),
            ("--connect-image=example.com/kafka", "example.com/kafka"),
        ] {
            assert_eq!(Options::parse_from(["run", option]).connect_image(), expected);
        }
    }
}
