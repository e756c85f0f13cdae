// SPDX-License-Identifier: Apache-2.0
//! Proposes a Mirror that copies all topics and groups of a running cluster.

use odradek_model::{MirrorSource, NamePatterns};

use crate::mirror::{self, Proposal};
use crate::{Conversion, Severity};

/// The first version of Fetch with topic ids (KIP-516), by which a mirror notices that a topic was created again.
const MIN_FETCH_VERSION: i16 = 13;
const NAME: &str = "migration";

/// How the command has reached the running cluster.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    /// The addresses, as `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// Whether it has used TLS.
    pub tls: bool,
    /// Whether it has presented a client certificate.
    pub has_certificate: bool,
    /// The SASL mechanism, such as `PLAIN`.
    pub mechanism: Option<String>,
    /// The highest version of Fetch that a broker offers.
    pub fetch_version: i16,
}

/// `excluded` are the topics that belong to MirrorMaker.
pub(super) fn propose(
    connection: &Connection,
    excluded: Vec<String>,
    cluster: &str,
    namespace: Option<&str>,
    conversion: &mut Conversion,
) {
    let proposed = source(connection).and_then(|source| {
        let all_but = |exclude| NamePatterns { include: vec!["*".to_owned()], exclude };
        let (topics, groups) = (all_but(excluded), all_but(Vec::new()));
        let proposal = Proposal { name: NAME, namespace, cluster, source, topics, groups };
        conversion.propose(proposal.resource()?);
        Ok(proposal.secret_step())
    });
    let message = match proposed {
        Ok(secret_step) => format!(
            "--output mirrors prints a Mirror that copies all topics and groups with their offsets; it makes the topics \
             read-only until you promote them, so do not use it together with MirrorMaker{secret_step}"
        ),
        Err(reason) => format!("no Mirror is proposed, since {reason}; copy the records with MirrorMaker 2"),
    };
    conversion.report(Severity::Note, "cluster", "", message);
}

fn source(connection: &Connection) -> Result<MirrorSource, String> {
    let version = connection.fetch_version;
    if version < MIN_FETCH_VERSION {
        return Err(format!(
            "the brokers offer Fetch only up to version {version}, and a mirror needs version {MIN_FETCH_VERSION} (Kafka 3.1)"
        ));
    }
    let authentication = mirror::authentication(connection.mechanism.as_deref(), connection.has_certificate)?;
    Ok(MirrorSource { bootstrap: connection.bootstrap.clone(), tls: connection.tls, authentication })
}
