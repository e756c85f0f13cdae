// SPDX-License-Identifier: Apache-2.0
//! Three brokers of either product with TLS, SCRAM and ACLs. A further listener without TLS serves the setup and the checks.

use super::account::{self, MECHANISM, PASSWORD};
use crate::raw::connection::{Connection, Tls};
use crate::raw::consumer::{advance, fetch_request};
use crate::raw::messages::{TIMEOUT, start_request};
use crate::raw::topic::Topic;
use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerHost, BrokerProcesses, ClusterOptions, Flavor, TestFolder, eventually, ports};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

const SETTINGS: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:CN=broker"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// The brokers, with the ids 0 to 2.
pub(super) struct SecuredBrokers<'a> {
    // Dropped before the folder.
    pub(super) processes: BrokerProcesses,
    tls: &'a Tls,
    folder: TestFolder,
}

impl<'a> SecuredBrokers<'a> {
    /// Starts the brokers and creates the user. Fails unless they enforce TLS, the password and the ACLs.
    pub(super) fn start(flavor: Flavor, tls: &'a Tls) -> Result<Self> {
        Self::start_with(flavor, tls, &[], &json!({}))
    }

    /// As [`Self::start`], with the words before each broker's command line, and the section `audit` of Odradek's configuration.
    pub(super) fn start_with(flavor: Flavor, tls: &'a Tls, launcher: &[OsString], audit: &Value) -> Result<Self> {
        let folder = TestFolder::create()?;
        let path = folder.path();
        let hosts = (0..3).map(|id| host(&path.join(format!("{id}.pid")), launcher)).collect::<Result<_>>()?;
        let coordination = json!({"local": {"leaseFile": path.join("lease")}});
        let options = ClusterOptions { coordination, settings: SETTINGS, ..ClusterOptions::default() };
        let mut processes = BrokerProcesses::configure(flavor, path, hosts, options)?;
        let ((certificate, key), ca) = (tls.identity.write(path, "broker")?, path.join("ca.crt"));
        std::fs::write(&ca, &tls.ca)?;
        std::fs::write(path.join("broker.pem"), format!("{}{}", tls.identity.key, tls.identity.certificate))?;
        let mut replication_listeners = Vec::new();
        for id in processes.ids() {
            replication_listeners.push(processes.host(id)?.private);
            match flavor {
                Flavor::Odradek => processes.change_config(id, |config| {
                    config["audit"] = audit.clone();
                    let listeners = &mut config["listeners"];
                    listeners[1]["tls"] =
                        json!({"certificate": certificate, "key": key, "clientCa": ca, "clientAuth": "required"});
                    listeners[2]["tls"] = json!({"certificate": certificate, "key": key});
                    listeners[2]["sasl"]["mechanisms"] = json!([MECHANISM]);
                })?,
                Flavor::ApacheKafka => replication_listeners.push(secure_kafka(&processes, id, path)?),
            }
            processes.start(id)?;
        }
        processes.wait_until_ready()?;
        account::create(&mut Connection::connect(processes.host(0)?.client, None)?)?;
        let brokers = Self { processes, tls, folder };
        brokers.verify_security(&replication_listeners)?;
        Ok(brokers)
    }

    fn verify_security(&self, replication_listeners: &[SocketAddr]) -> Result<()> {
        for address in replication_listeners {
            let api_versions = Connection::connect(*address, None)?.call(start_request(18, 0));
            ensure!(api_versions.is_err(), "the listener for brokers at {address} responds without TLS");
        }
        let forbidden = Topic::create(&self.processes, "forbidden".to_owned(), 1, &[])?;
        for id in self.processes.ids() {
            let (mut connection, mut response) = (eventually(TIMEOUT, || self.connect(id))?, Vec::new());
            connection.exchange(&fetch_request(&forbidden.name, &[0], 1), &mut response)?;
            // TOPIC_AUTHORIZATION_FAILED.
            let is_denied = advance(&mut [0], &response).is_err_and(|error| error.to_string().ends_with("error 29"));
            ensure!(is_denied, "broker {id} does not deny a Fetch that no ACL allows");
            ensure!(self.log_in(id, "wrong").is_err(), "broker {id} accepts a wrong password");
        }
        Ok(())
    }

    /// Connects with TLS, and logs in.
    pub(super) fn connect(&self, id: i32) -> Result<Connection> {
        self.log_in(id, PASSWORD)
    }

    fn log_in(&self, id: i32, password: &str) -> Result<Connection> {
        let address = self.processes.host(id)?.authenticated.expect("each host has this listener");
        let mut connection = Connection::connect(address, Some(self.tls))?;
        account::log_in(&mut connection, password).with_context(|| format!("logging in to broker {id}"))?;
        Ok(connection)
    }

    /// The name of a broker's folder in `/proc`.
    pub(super) fn process_id(&self, id: i32) -> Result<String> {
        Ok(std::fs::read_to_string(self.folder.path().join(format!("{id}.pid")))?.trim().to_owned())
    }
}

fn host(pid_file: &Path, launcher: &[OsString]) -> Result<BrokerHost> {
    let ports: [u16; 4] = ports::free()?;
    let [client, authenticated, private, http] = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let write_pid = ["sh".into(), "-c".into(), r#"echo $$ >"$0" && exec "$@""#.into(), pid_file.into()];
    let launcher = [&write_pid, launcher].concat();
    Ok(BrokerHost { client, authenticated: Some(authenticated), private, http, launcher, environment: Vec::new() })
}

/// Adds to the properties of a node, where the last value counts. Returns the address of its listener for replication.
fn secure_kafka(processes: &BrokerProcesses, id: i32, folder: &Path) -> Result<SocketAddr> {
    // Apache Kafka has no other use for the HTTP port.
    let BrokerHost { client, authenticated, private, http: replication, .. } = processes.host(id)?;
    let (authenticated, folder) = (authenticated.expect("each host has this listener"), folder.display());
    let mut file = std::fs::File::options().append(true).open(processes.data_dir(id).with_extension("yaml"))?;
    writeln!(
        file,
        "listeners=PLAINTEXT://{client},SASL_SSL://{authenticated},SSL://{replication},CONTROLLER://{private}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,CONTROLLER:SSL\n\
         inter.broker.listener.name=SSL\n\
         sasl.enabled.mechanisms={MECHANISM}\n\
         listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
         listener.name.ssl.ssl.client.auth=required\n\
         listener.name.controller.ssl.client.auth=required\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={folder}/broker.pem\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={folder}/ca.crt"
    )?;
    Ok(*replication)
}
