// SPDX-License-Identifier: Apache-2.0
//! The network of a test cluster: a switch and the nodes, each in its own network namespace, so that the host's
//! firewall rules and routes do not matter. Names and addresses are fixed, so that a later run can remove what a
//! killed run left. Therefore only one cluster runs on a host at a time.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::command::{system, system_blocking};

/// The prefix of the names of namespaces, cgroups and folders of a test cluster.
pub const PREFIX: &str = "odradek-e2e";
/// The address of the host in the network. kube-apiserver of a cluster with nodes listens here.
pub const HOST: Ipv4Addr = Ipv4Addr::new(10, 90, 0, 1);
/// The address of the switch. The cluster's DNS server listens here.
pub const DNS: Ipv4Addr = Ipv4Addr::new(10, 90, 0, 2);
/// The addresses of all pods.
pub const POD_RANGE: &str = "10.91.0.0/16";
/// The name of the pod network. Names of files that a killed node leaves contain it.
pub const POD_NETWORK: &str = "odradek-e2e-pods";
/// A range that includes the addresses of [`HOST`], the nodes and the pods.
const ALL_RANGE: &str = "10.90.0.0/15";

/// The name of a node. Nodes are counted from 1.
pub fn node_name(node: u8) -> String {
    format!("node-{node}")
}

/// The inverse of [`node_name`].
pub fn node_number(name: &str) -> Result<u8> {
    Ok(name.trim_start_matches("node-").parse()?)
}

/// The address of a node.
pub fn node_address(node: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 90, 0, 10 + node)
}

/// The addresses of a node's pods.
pub fn pod_subnet(node: u8) -> String {
    format!("10.91.{node}.0/24")
}

/// The path of a node's network namespace.
pub fn node_namespace(node: u8) -> PathBuf {
    namespace_path(&namespace(node))
}

/// The path of the network namespace of the switch.
pub fn switch_namespace() -> PathBuf {
    namespace_path(&switch())
}

fn namespace(node: u8) -> String {
    format!("{PREFIX}-node-{node}")
}

fn switch() -> String {
    format!("{PREFIX}-switch")
}

fn namespace_path(name: &str) -> PathBuf {
    Path::new("/run/netns").join(name)
}

/// The host's interface in the network.
pub const HOST_INTERFACE: &str = "odradek-e2e";

/// Creates the switch, `nodes` nodes, and the routes between nodes, pods and the host.
pub async fn create(nodes: u8) -> Result<()> {
    let routes = system("ip", ["-4", "route", "show", "root", ALL_RANGE]).await?;
    ensure!(
        routes.trim().is_empty(),
        "the test cluster uses the addresses {ALL_RANGE}, and this machine has routes to some of them:\n{routes}"
    );
    let switch = switch();
    ip(&["netns", "add", &switch]).await?;
    ip(&["-n", &switch, "link", "add", "br0", "type", "bridge", "forward_delay", "0"]).await?;
    ip(&["-n", &switch, "address", "add", &format!("{DNS}/24"), "dev", "br0"]).await?;
    up(&switch, &["lo", "br0"]).await?;

    ip(&["link", "add", HOST_INTERFACE, "type", "veth", "peer", "name", "host", "netns", &switch]).await?;
    ip(&["-n", &switch, "link", "set", "host", "master", "br0"]).await?;
    up(&switch, &["host"]).await?;
    ip(&["address", "add", &format!("{HOST}/24"), "dev", HOST_INTERFACE]).await?;
    ip(&["link", "set", HOST_INTERFACE, "up"]).await?;

    for node in 1..=nodes {
        create_node(node).await?;
    }
    for node in 1..=nodes {
        let subnet = pod_subnet(node);
        let address = node_address(node).to_string();
        ip(&["route", "add", &subnet, "via", &address]).await?;
        ip(&["-n", &switch, "route", "add", &subnet, "via", &address]).await?;
        for other in (1..=nodes).filter(|other| *other != node) {
            ip(&["-n", &namespace(other), "route", "add", &subnet, "via", &address]).await?;
        }
    }
    Ok(())
}

async fn create_node(node: u8) -> Result<()> {
    let (switch, namespace) = (switch(), namespace(node));
    let port = format!("port{node}");
    ip(&["netns", "add", &namespace]).await?;
    ip(&["-n", &namespace, "link", "add", "eth0", "type", "veth", "peer", "name", &port, "netns", &switch]).await?;
    ip(&["-n", &switch, "link", "set", &port, "master", "br0"]).await?;
    up(&switch, &[&port]).await?;
    ip(&["-n", &namespace, "address", "add", &format!("{}/24", node_address(node)), "dev", "eth0"]).await?;
    up(&namespace, &["lo", "eth0"]).await?;
    ip(&["-n", &namespace, "route", "add", "default", "via", &HOST.to_string()]).await?;
    // The first setting applies iptables to the bridge between pods of one node, so that responses through a
    // Service's address are translated back. The second lets the node route for its pods.
    let settings = "for s in net/bridge/bridge-nf-call-iptables net/ipv4/ip_forward; do \
                    if [ -e /proc/sys/$s ]; then echo 1 > /proc/sys/$s; fi; done";
    ip(&["netns", "exec", &namespace, "sh", "-ec", settings]).await
}

/// Disconnects a node from the switch, or connects it again.
pub async fn set_node_connected(node: u8, connected: bool) -> Result<()> {
    let state = if connected { "up" } else { "down" };
    ip(&["-n", &switch(), "link", "set", &format!("port{node}"), state]).await
}

/// Removes everything that [`create`] created, also in another process.
pub fn remove() {
    if let Some(interface) = host_interface() {
        let _ = system_blocking("ip", ["link", "del", interface]);
    }
    for name in namespaces() {
        let _ = system_blocking("ip", ["netns", "del", &name]);
    }
}

/// The host's interface in the network, if it exists.
pub fn host_interface() -> Option<&'static str> {
    Path::new("/sys/class/net").join(HOST_INTERFACE).exists().then_some(HOST_INTERFACE)
}

/// The existing network namespaces of a test cluster.
pub fn namespaces() -> Vec<String> {
    let Ok(entries) = std::fs::read_dir("/run/netns") else { return Vec::new() };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| name.starts_with(PREFIX))
        .collect()
}

async fn up(namespace: &str, interfaces: &[&str]) -> Result<()> {
    for interface in interfaces {
        ip(&["-n", namespace, "link", "set", interface, "up"]).await?;
    }
    Ok(())
}

async fn ip(arguments: &[&str]) -> Result<()> {
    system("ip", arguments).await?;
    Ok(())
}
