// SPDX-License-Identifier: Apache-2.0
//! The cases of a check: each has an attack, and clients that must not notice it.

use crate::accounts::Account;
use crate::attack::{
    Attack, AuditFlood, ClientMetricsAttack, ConsumerGroupAttack, ControllerAttack, FetchAttack, LargeState,
    RemoteReadAttack, ShareGroupAttack, SharedResource, StreamsGroupAttack, TokenAttack,
};
use crate::requests::request_names;
use crate::stored_state::StoredState;
use crate::victim::Operation;
use odradek_wire::api_versions;
use std::net::Ipv4Addr;

#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// For people and for filters.
    pub(crate) name: String,
    /// `None` measures the clients without an attack.
    pub(crate) attack: Option<Attack>,
    /// Where the attack comes from.
    pub(crate) sources: Vec<Ipv4Addr>,
    pub(crate) victims: &'static [Operation],
}

/// The attacks without an account, by name.
const WITHOUT_ACCOUNT: [(&str, Attack); 6] = [
    ("idle-connections", Attack::IdleConnections),
    ("tls-handshakes", Attack::TlsHandshakes),
    ("wrong-passwords", Attack::WrongPasswords),
    ("unfinished-frames", Attack::UnfinishedFrames),
    ("http-connections", Attack::HttpConnections),
    ("http-requests", Attack::HttpRequests),
];

/// The worst attacks of each kind, for `make test`.
const SHORT: [&str; 11] = [
    // The most memory.
    "stalled-requests/outsider",
    "Produce/writer",
    // Millions of short requests.
    "ApiVersions/outsider",
    // The most processor time for each byte of a request.
    "ElectLeaders/outsider",
    "unread-responses/writer",
    "shared-resources/connections",
    // Many accounts use up the shared rate of the audit log.
    "audit/changes/open-output",
    "idle-connections/same-address",
    "wrong-passwords/same-address",
    "unfinished-frames/same-address",
    "http-connections/same-address",
];

/// The cases of [`SHORT`].
pub(crate) fn short() -> Vec<Case> {
    let cases = all(false).into_iter().filter(|case| SHORT.contains(&case.name.as_str()));
    cases.collect()
}

/// All cases, in the order in which they run. With `separately`, each content of a request is a case of its own.
pub(crate) fn all(separately: bool) -> Vec<Case> {
    let mut cases = vec![
        Case::new("no-attack/requests".to_owned(), None, Operation::WITH_ACCOUNT),
        Case::new("no-attack/logins".to_owned(), None, Operation::WITHOUT_ACCOUNT),
    ];
    for account in [Account::Outsider, Account::Writer] {
        let mut add = |name: &str, attack| {
            let name = format!("{name}/{}", account.name());
            cases.push(Case::new(name, Some(attack), Operation::WITH_ACCOUNT));
        };
        add("stalled-requests", Attack::StalledRequests { account });
        add("unread-responses", Attack::UnreadResponses { account });
        for api in api_versions::advertised() {
            let key = api.code();
            if separately {
                for only in request_names(api) {
                    let attack = Attack::Requests { key, account, only: Some(only.clone()) };
                    add(&format!("{}/{only}", api.name()), attack);
                }
            } else {
                add(api.name(), Attack::Requests { key, account, only: None });
            }
        }
    }
    for (name, attack) in FetchAttack::ALL {
        cases.push(Case::new(format!("fetches/{name}"), Some(Attack::Fetches(attack)), Operation::WITH_CONSUMER));
    }
    for (name, attack) in RemoteReadAttack::ALL {
        let attack = Some(Attack::RemoteReads(attack));
        cases.push(Case::new(format!("remote-reads/{name}"), attack, Operation::WITH_REMOTE_READS));
    }
    for (name, state) in LargeState::ALL {
        cases.push(Case::new(format!("large-state/{name}"), Some(Attack::LargeState(state)), Operation::WITH_GROUP));
    }
    for (name, attack) in ConsumerGroupAttack::ALL {
        let attack = Some(Attack::ConsumerGroups(attack));
        cases.push(Case::new(format!("consumer-groups/{name}"), attack, Operation::WITH_GROUP));
    }
    for (name, attack) in StreamsGroupAttack::ALL {
        let attack = Some(Attack::StreamsGroups(attack));
        cases.push(Case::new(format!("streams-groups/{name}"), attack, Operation::WITH_GROUP_AND_CONTROLLER));
    }
    for (name, attack) in ShareGroupAttack::ALL {
        cases.push(Case::new(format!("share-groups/{name}"), Some(Attack::ShareGroups(attack)), Operation::WITH_QUEUE));
    }
    for (name, state) in StoredState::ALL {
        cases.push(Case::new(format!("stored-state/{name}"), Some(Attack::StoredState(state)), Operation::WITH_QUEUE));
    }
    for (name, resource) in SharedResource::ALL {
        let attack = Some(Attack::SharedResource(resource));
        cases.push(Case::new(format!("shared-resources/{name}"), attack, resource.victims()));
    }
    for (name, attack) in ControllerAttack::ALL {
        cases.push(Case::new(
            format!("controller/{name}"),
            Some(Attack::Controller(attack)),
            Operation::WITH_CONTROLLER,
        ));
    }
    for (name, attack) in ClientMetricsAttack::ALL {
        let attack = Some(Attack::ClientMetrics(attack));
        cases.push(Case::new(format!("client-metrics/{name}"), attack, Operation::WITH_ACCOUNT));
    }
    for (name, attack) in TokenAttack::ALL {
        cases.push(Case::new(format!("tokens/{name}"), Some(Attack::Tokens(attack)), Operation::WITH_TOKENS));
    }
    cases.extend(audit_floods());
    for (name, attack) in WITHOUT_ACCOUNT {
        // The victims are on 127.0.0.1.
        let others = (2..10).map(|host| Ipv4Addr::new(127, 0, 0, host)).collect();
        for (place, sources) in [("same-address", vec![Ipv4Addr::LOCALHOST]), ("other-addresses", others)] {
            let case = Case::new(format!("{name}/{place}"), Some(attack.clone()), Operation::WITHOUT_ACCOUNT);
            cases.push(Case { sources, ..case });
        }
    }
    cases
}

fn audit_floods() -> impl Iterator<Item = Case> {
    AuditFlood::ALL.into_iter().flat_map(|(name, flood)| {
        let case = |output, is_blocked, victims| {
            Case::new(format!("audit/{name}/{output}"), Some(Attack::AuditFlood { flood, is_blocked }), victims)
        };
        // A blocked output stops the changes of all accounts.
        [
            case("open-output", false, Operation::WITH_CONSUMER_AND_CONTROLLER),
            case("blocked-output", true, Operation::WITH_CONSUMER),
        ]
    })
}

impl Case {
    fn new(name: String, attack: Option<Attack>, victims: &'static [Operation]) -> Self {
        Self { name, attack, sources: vec![Ipv4Addr::LOCALHOST], victims }
    }
}

/// Whether the name contains one of the words, in any case; without words every case is selected.
pub(crate) fn is_selected(name: &str, words: &[String]) -> bool {
    let name = name.to_lowercase();
    words.is_empty() || words.iter().any(|word| name.contains(&word.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_has_a_case_for_each_attacking_account() {
        let names: Vec<String> = all(false).into_iter().map(|case| case.name).collect();
        for api in api_versions::advertised() {
            for account in ["outsider", "writer"] {
                assert!(names.contains(&format!("{}/{account}", api.name())), "{names:?}");
            }
        }
        assert_eq!(short().len(), SHORT.len(), "a name of the short form does not exist");
    }

    #[test]
    fn words_select_cases() {
        let words = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        assert!(is_selected("Metadata/writer", &[]) && is_selected("Metadata/writer", &words("fetch,metadata")));
        assert!(!is_selected("Metadata/writer", &words("outsider")));
    }
}
