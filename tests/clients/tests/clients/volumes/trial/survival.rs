// SPDX-License-Identifier: Apache-2.0
//! What a cluster must still be able to do after any damage: lose a broker, add a replica, and apply retention.

use super::super::audit::audit_strictly;
use super::super::files::topic_of;
use super::super::ledger::Usage;
use super::Trial;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::tiered::local_segments;
use odradek_harness::eventually;

impl Trial<'_> {
    /// Ends a case, since it deletes most records.
    pub(super) fn check_survival(&mut self) -> Result<()> {
        // The restart also shows whether the repair has left the right files.
        self.restart_under_writes(self.case.victim, None).context("while a broker is down")?;
        audit_strictly(&mut self.cluster, &mut self.ledger, self.timeout).context("after a further restart")?;
        let is_wounded =
            |name: &str| self.wounds.iter().any(|wound| topic_of(&wound.target).is_none_or(|topic| topic == name));
        let topics: Vec<_> = self.ledger.topics.iter().filter(|topic| is_wounded(&topic.name)).cloned().collect();
        if self.case.brokers > 1 {
            // The victim leads, so the new replica copies the repaired log.
            let replicas = [0, 1, 2].map(|next| (self.case.victim + next) % 3);
            let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
            self.move_to(&names, &replicas[..2]).context("removing a replica")?;
            eventually(self.timeout, || self.cluster.brokers.elect_preferred_leaders())?;
            self.move_to(&names, &replicas).context("adding a replica")?;
            audit_strictly(&mut self.cluster, &mut self.ledger, self.timeout).context("with a new replica")?;
        }
        let deletable = topics.iter().filter(|topic| topic.usage != Usage::Compacted);
        self.check_retention(&deletable.map(|topic| topic.name.as_str()).collect::<Vec<_>>())
    }

    /// Kills a broker, requires the others to accept writes with `acks=all`, and starts it again, perhaps without a topic's log.
    pub(super) fn restart_under_writes(&mut self, id: i32, emptied: Option<&str>) -> Result<()> {
        self.cluster.brokers.kill(id)?;
        if self.case.brokers > 1 {
            self.ledger.write_rounds(&mut self.cluster.client(), 1)?;
        }
        if let Some(topic) = emptied {
            std::fs::remove_dir_all(self.cluster.brokers.data_dir(id).join(format!("{topic}-0")))?;
        }
        self.cluster.brokers.start(id)
    }

    fn move_to(&self, topics: &[&str], replicas: &[i32]) -> Result<()> {
        let mut client = self.cluster.client();
        topics.iter().try_for_each(|topic| eventually(self.timeout, || client.reassign(topic, replicas)))?;
        eventually(self.timeout, || {
            for broker in client.brokers() {
                for (topic, placement) in client.topics(broker)? {
                    ensure!(
                        !topics.contains(&topic.as_str()) || placement.isr.len() == replicas.len(),
                        "{topic}: {placement:?}"
                    );
                }
            }
            Ok(())
        })
    }

    /// With a limit of one byte, each replica may keep only its last segment that contains records.
    pub(super) fn check_retention(&self, topics: &[&str]) -> Result<()> {
        let mut client = self.cluster.client();
        let mut set_limit = |limit| {
            topics.iter().try_for_each(|topic| {
                eventually(self.timeout, || client.set_topic_setting(topic, "retention.bytes", limit))
            })
        };
        set_limit("1")?;
        eventually(self.timeout, || {
            for id in self.cluster.brokers.ids() {
                for topic in topics {
                    let segments = local_segments(&self.cluster.brokers.data_dir(id), topic, 0)?;
                    let count =
                        segments.values().filter(|path| path.metadata().is_ok_and(|file| file.len() > 0)).count();
                    ensure!(count <= 1, "{topic}: retention leaves {count} segments on broker {id}");
                }
            }
            Ok(())
        })?;
        set_limit("-1")
    }
}
