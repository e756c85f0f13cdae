// SPDX-License-Identifier: Apache-2.0
//! Runs one case: copies the fixture, damages a volume, starts the brokers, and decides whether the outcome is allowed.

mod attended;
mod copies;
mod survival;

use super::audit::{audit, audit_strictly};
use super::bucket::{check_repaired, wait_for_uploads};
use super::case::{Case, Reboot, Start, Stop};
use super::cluster::{Cluster, DAMAGED_REPLICAS, SCRUBBER_ROUNDS};
use super::damage::{Damage, Volume};
use super::damaged_object::DamagedObject;
use super::files::{WHOLE_DIRECTORY, is_object, list_tree, targets, topic_of};
use super::fixture::{Fixture, settle};
use super::ledger::{Ledger, OFFSETS_TOPIC, SHARE_STATE_TOPIC, Usage};
use super::reading::{Fault, Symptom};
use super::wire::crc32c;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::tiered::{check_no_alerts, check_only_in_bucket, local_segments};
use odradek_harness::{BrokerHost, Election, Random, elect_leaders, eventually};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the brokers that start first are alone. There is no event to wait for, since they may be unable to serve clients.
const HEAD_START: Duration = Duration::from_secs(3);

/// An allowed outcome other than serving everything without help. The first four are for a single broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    /// The broker has refused to start, and has named the file.
    Refused,
    /// The broker runs, and has named the file.
    Reported,
    /// The end of a log is gone after a kill. No surviving file has to show where the log ended.
    LostTail,
    /// The whole directory is an older copy, and the broker serves all that the copy contains.
    OlderDirectory,
    /// The last in-sync replica of a topic with `min.insync.replicas=1` has returned with an empty volume. Nothing shows
    /// whether it had committed records alone, so a person has to request the election. The same holds if several stopped
    /// replicas have lost the end of their logs. All records must survive the election.
    UncleanElection,
    /// No replica had an intact copy of some records, and the sweep has given them up.
    GivenUp,
    /// All replicas of a compacted log were damaged, and had compacted it differently. The brokers have said so.
    Unmergeable,
}

/// A damage that was applied.
pub(super) struct Wound {
    target: String,
    damage: Damage,
    /// The path, relative to the data directory.
    path: PathBuf,
    pub(super) description: String,
}

/// A case in progress.
pub(super) struct Trial<'a> {
    case: &'a Case,
    fixture: &'a Fixture,
    timeout: Duration,
    cluster: Cluster,
    ledger: Ledger,
    volume: Volume,
    pub(super) wounds: Vec<Wound>,
    /// The damages of the case for which the directory had no file.
    pub(super) left_out: Vec<(String, Damage)>,
}

impl<'a> Trial<'a> {
    pub(super) fn prepare(
        case: &'a Case,
        fixture: &'a Fixture,
        directory: &Path,
        hosts: &[BrokerHost],
        timeout: Duration,
    ) -> Result<Self> {
        let cluster = Cluster::configure(directory, &hosts[..case.brokers])?;
        fixture.copy_to(&cluster)?;
        if fixture.has_scrubber {
            cluster.set_scrubber(case.has_scrubber)?;
        }
        if !case.has_bucket {
            cluster.set("log.retention.check.interval.ms", 500)?;
        }
        let mut volume = Volume { data: cluster.brokers.data_dir(case.victim), ..fixture.volume(case.victim) };
        if case.start == Start::Alone {
            volume.snapshot = directory.join("snapshot");
        }
        let ledger = fixture.ledger.clone();
        Ok(Self { case, fixture, timeout, cluster, ledger, volume, wounds: Vec::new(), left_out: Vec::new() })
    }

    pub(super) fn run(&mut self) -> Result<BTreeSet<Loss>> {
        if self.case.is_attended() {
            return self.run_attended();
        }
        if self.case.start == Start::Alone {
            self.stop_victim_alone().context("before the damage")?;
        }
        self.damage()?;
        if self.wounds.iter().any(|wound| is_object(&wound.target)) {
            return self.check_objects().map(|()| BTreeSet::new());
        }
        if self.case.brokers == 1 {
            return self.check_single_broker();
        }
        self.start()?;
        self.wait_for_scrubber()?;
        let is_volume_empty =
            self.wounds.iter().any(|wound| wound.target == WHOLE_DIRECTORY && wound.damage == Damage::Empty);
        let has_needed_election = is_volume_empty && self.elect_for_empty_volume()?;
        audit_strictly(&mut self.cluster, &mut self.ledger, self.timeout)?;
        self.check_writes()?;
        if self.fixture.has_scrubber {
            self.cluster.wait_for_metric(self.case.victim, DAMAGED_REPLICAS, |replicas| replicas == 0)?;
        }
        if self.case.has_bucket {
            wait_for_uploads(&self.cluster, &self.ledger, self.timeout)?;
            check_no_alerts(&self.cluster.brokers)?;
        } else {
            self.check_alarms(&copies::LostOffsets::new())?;
            self.check_survival()?;
        }
        Ok(has_needed_election.then_some(Loss::UncleanElection).into_iter().collect())
    }

    /// Reads the topics with damaged objects, first with their local segments and then without. Then restores the objects,
    /// after which everything must work without a restart.
    fn check_objects(&mut self) -> Result<()> {
        self.start()?;
        self.cluster.brokers.wait_until_ready()?;
        let (mut client, intact) = (self.cluster.client(), self.fixture.volume(self.case.victim).data);
        let mut objects = Vec::new();
        for wound in &self.wounds {
            let topic = self.ledger.topics.iter().find(|topic| topic_of(&wound.target) == Some(topic.name.as_str()));
            let topic = topic.context("a case cannot damage both objects and other files")?;
            let object = DamagedObject::new(topic, &intact.join(&wound.path))?;
            object.check(&self.cluster, self.timeout).context(topic.name.clone())?;
            // The leader then has to upload the tail, even if the object that it continues is the damaged one.
            eventually(self.timeout, || client.set_topic_setting(&topic.name, "local.retention.bytes", "0"))?;
            objects.push(object);
        }
        for object in &objects {
            let topic = object.topic;
            eventually(self.timeout, || object.check_local_deletion(&self.cluster))?;
            object
                .check(&self.cluster, self.timeout)
                .with_context(|| format!("{} without local segments", topic.name))?;
        }
        for wound in &self.wounds {
            std::fs::copy(intact.join(&wound.path), self.volume.data.join(&wound.path))?;
        }
        for topic in objects.into_iter().map(|object| object.topic) {
            eventually(self.timeout, || check_only_in_bucket(&self.cluster.brokers, &topic.name, 0, topic.end))?;
        }
        audit_strictly(&mut self.cluster, &mut self.ledger, self.timeout).context("after the objects were restored")?;
        self.check_writes()
    }

    /// Requests an unclean election once only topics with `min.insync.replicas=1` are out of sync. Returns whether one needed it.
    fn elect_for_empty_volume(&self) -> Result<bool> {
        let (mut client, victim) = (self.cluster.client(), self.case.victim);
        let address = self.cluster.brokers.host(victim)?.client;
        eventually(self.timeout, || {
            for (topic, placement) in client.topics(victim)? {
                ensure!(placement.isr.len() == self.case.brokers || topic.contains(".isr1"), "{topic}: {placement:?}");
            }
            Ok(elect_leaders(address, Election::Unclean, self.timeout)? > 0)
        })
    }

    fn stop_victim_alone(&mut self) -> Result<()> {
        let (victim, mut client) = (self.case.victim, self.cluster.client());
        self.cluster.start_all()?;
        settle(&mut self.cluster, &mut self.ledger)?;
        self.cluster.snapshot(victim, &self.volume.snapshot)?;
        self.ledger.write_rounds(&mut client, 1)?;
        match self.case.stop {
            Stop::Clean => self.cluster.terminate(victim)?,
            Stop::Kill => self.cluster.brokers.kill(victim)?,
        }
        // In the other cases the victim returns at once, perhaps before the controller has noticed its end.
        self.ledger.write_rounds(&mut client, (self.case.seed % 2) as usize)
    }

    fn damage(&mut self) -> Result<()> {
        let mut targets = targets(&self.volume.data)?;
        targets.extend(self.fixture.objects.clone());
        for (target, damage) in &self.case.damages {
            // A damage does not depend on the others, so that a failed case can be repeated with only one of them.
            let mut random = Random::new(self.case.seed ^ u64::from(crc32c(target.as_bytes())));
            let paths = targets.get(target).into_iter().flatten();
            let paths: Vec<_> = paths.filter(|path| damage.changes(&self.volume, path)).collect();
            if paths.is_empty() {
                self.left_out.push((target.clone(), *damage));
                continue;
            }
            let path = paths[random.between(0, paths.len() as u64) as usize].clone();
            let place = damage.apply(&self.volume, &path, &mut random)?;
            let description = format!("{damage:?} of ./{}: {place}", path.display());
            self.wounds.push(Wound { target: target.clone(), damage: *damage, path, description });
        }
        Ok(())
    }

    fn start(&mut self) -> Result<()> {
        let (victim, running) = (self.case.victim, self.cluster.brokers.running());
        let others: Vec<i32> =
            self.cluster.brokers.ids().into_iter().filter(|id| *id != victim && !running.contains(id)).collect();
        let rebooted = match self.case.reboot {
            Reboot::None => Vec::new(),
            Reboot::Victim => vec![victim],
            Reboot::All => [&others[..], &[victim]].concat(),
        };
        rebooted.into_iter().try_for_each(|id| self.cluster.set_boot_id(id, "second-boot"))?;
        let (early, late) =
            if self.case.start == Start::Last { (others, vec![victim]) } else { (vec![victim], others) };
        early.iter().try_for_each(|id| self.cluster.brokers.start(*id))?;
        if matches!(self.case.start, Start::First | Start::Last) {
            std::thread::sleep(HEAD_START);
        }
        late.into_iter().try_for_each(|id| self.cluster.brokers.start(id))
    }

    /// The first round after a start may continue an interrupted one, so only the second one covers every segment.
    fn wait_for_scrubber(&mut self) -> Result<()> {
        let is_needed = self.wounds.iter().any(|wound| wound.damage.needs_scrubber());
        if is_needed && self.case.has_scrubber && self.fixture.has_scrubber {
            self.cluster.wait_for_metric(self.case.victim, SCRUBBER_ROUNDS, |rounds| rounds >= 2)?;
        }
        Ok(())
    }

    /// Producers, the transaction, groups and queues must be able to continue where they were.
    fn check_writes(&mut self) -> Result<()> {
        self.ledger.write_rounds(&mut self.cluster.client(), 1).context("writing after the damage")?;
        audit_strictly(&mut self.cluster, &mut self.ledger, self.timeout).context("after further writes")
    }

    fn check_single_broker(&mut self) -> Result<BTreeSet<Loss>> {
        let mut losses = BTreeSet::new();
        if let Some(wound) = self.wounds.iter().find(|wound| wound.target == WHOLE_DIRECTORY) {
            let (backup, snapshot) = (&self.fixture.ledger_of_backup, &self.fixture.ledger_of_snapshot);
            self.ledger = if wound.damage == Damage::Backup { backup } else { snapshot }.clone();
            losses.insert(Loss::OlderDirectory);
        }
        let intact = self.intact_segments()?;
        self.start()?;
        let mut client = self.cluster.client();
        let has_exited = eventually(self.timeout, || match self.cluster.brokers.check_running() {
            Ok(()) => client.topics(0).map(|_| false),
            Err(_) => Ok(true),
        });
        if has_exited.context("the broker neither serves clients nor exits")? {
            let log = self.cluster.brokers.log(0);
            ensure!(!log.contains("panicked"), "the broker has panicked");
            let is_named = self.wounds.iter().any(|wound| wound.is_named_in(&log));
            ensure!(is_named, "the broker refuses to start, and names no damaged file: {:?}", log.lines().last());
            let is_repairable = self.wounds.iter().all(|wound| wound.is_uploaded_segment(self.case));
            ensure!(!is_repairable, "the broker does not start, although the bucket contains the damaged records");
            losses.insert(Loss::Refused);
        } else {
            self.wait_for_scrubber()?;
            let excuse = |cluster: &Cluster, fault: &Fault| excuse(self.case, &self.wounds, cluster, fault);
            let is_excused = |cluster: &Cluster, fault: &Fault| excuse(cluster, fault).is_some();
            let faults = audit(&mut self.cluster, &self.ledger, self.timeout, is_excused)?;
            losses.extend(faults.iter().filter_map(|fault| excuse(&self.cluster, fault)));
            self.wait_for_repairs_from_bucket()?;
            if faults.is_empty() {
                self.check_writes()?;
            }
            self.cluster.terminate(0)?;
        }
        self.check_kept(&intact)?;
        Ok(losses)
    }

    fn wait_for_repairs_from_bucket(&self) -> Result<()> {
        for wound in self.wounds.iter().filter(|wound| wound.is_uploaded_segment(self.case)) {
            let topic = topic_of(&wound.target).context("the segment belongs to no topic")?;
            let original = std::fs::read(self.fixture.volume(self.case.victim).data.join(&wound.path))?;
            eventually(self.timeout, || check_repaired(&self.volume.data, topic, &original))?;
        }
        Ok(())
    }

    /// The segments of the undamaged topics that neither retention nor compaction changes.
    fn intact_segments(&self) -> Result<Vec<(PathBuf, Vec<u8>)>> {
        let mut segments = Vec::new();
        for topic in self.ledger.topics.iter().filter(|topic| !matches!(topic.usage, Usage::Trimmed | Usage::Compacted))
        {
            if self.wounds.iter().all(|wound| topic_of(&wound.target) != Some(&topic.name)) {
                // After another round of writes, the local retention may delete the first segment.
                for path in local_segments(&self.volume.data, &topic.name, 0)?
                    .into_values()
                    .skip(usize::from(self.case.has_bucket))
                {
                    let bytes = std::fs::read(&path)?;
                    segments.push((path, bytes));
                }
            }
        }
        Ok(segments)
    }

    /// The broker may append to a segment, or set its directory aside.
    fn check_kept(&self, segments: &[(PathBuf, Vec<u8>)]) -> Result<()> {
        let files = list_tree(&self.volume.data)?;
        for (segment, bytes) in segments {
            let mut namesakes = files.iter().filter(|path| path.file_name() == segment.file_name());
            let is_kept = namesakes
                .any(|path| std::fs::read(self.volume.data.join(path)).is_ok_and(|now| now.starts_with(bytes)));
            ensure!(is_kept, "the broker has deleted or changed the intact segment {}", segment.display());
        }
        Ok(())
    }
}

/// Why a single broker may have this fault, if it may.
fn excuse(case: &Case, wounds: &[Wound], cluster: &Cluster, fault: &Fault) -> Option<Loss> {
    let log = cluster.brokers.log(0);
    let mut causes = wounds.iter().filter(|wound| wound.concerns(fault) && !wound.is_uploaded_segment(case));
    if causes.clone().any(|wound| wound.is_named_in(&log)) {
        return Some(Loss::Reported);
    }
    // Without the end of the metadata log, the topics that were created last are unknown.
    let is_tail = |wound: &Wound| {
        wound.can_lose_tail() && (fault.symptom == Symptom::Behind || wound.target.starts_with("__metadata/"))
    };
    (case.stop == Stop::Kill && causes.any(is_tail)).then_some(Loss::LostTail)
}

impl Wound {
    /// Whether the message of a failed case mentions the damaged partition.
    pub(super) fn is_mentioned_in(&self, message: &str) -> bool {
        topic_of(&self.target).is_some_and(|topic| message.contains(topic))
    }

    fn concerns(&self, fault: &Fault) -> bool {
        // The state of a queue also depends on the log with its jobs, and on the coordinator of its group.
        let is_queue_state = fault.topic == SHARE_STATE_TOPIC && fault.text.contains("unfinished job");
        let is_source =
            |topic| topic == fault.topic || (is_queue_state && (topic == OFFSETS_TOPIC || fault.text.contains(topic)));
        self.target != WHOLE_DIRECTORY && topic_of(&self.target).is_none_or(is_source)
    }

    /// Whether the file is a sealed segment of a tiered topic. A fixture has uploaded all of those.
    fn is_uploaded_segment(&self, case: &Case) -> bool {
        let is_sealed = self.target.ends_with("/first.log") || self.target.ends_with("/middle.log");
        case.has_bucket && is_sealed && !self.target.starts_with("__")
    }

    fn can_lose_tail(&self) -> bool {
        let is_older_directory = self.target.ends_with('/') && matches!(self.damage, Damage::Backup | Damage::Snapshot);
        is_older_directory || self.target.ends_with("/last.log")
    }

    /// Whether a warning or an error names the file. If the file is gone, the name of its directory is enough.
    fn is_named_in(&self, log: &str) -> bool {
        // A partial copy damages two files, and the broker may name either.
        let id_file = self.path.with_file_name("partition.metadata");
        self.is_path_named_in(&self.path, log)
            || (self.damage == Damage::PartialCopy && self.is_path_named_in(&id_file, log))
    }

    fn is_path_named_in(&self, path: &Path, log: &str) -> bool {
        let mut names: Vec<_> = path.iter().map(|name| name.to_string_lossy()).collect();
        if self.damage == Damage::Delete && names.len() > 1 {
            names.pop();
        }
        // A topic with the index of a partition identifies the directory too.
        let log = log.replace(" partition=0", "-0");
        let mut complaints = log.lines().filter(|line| !line.contains(" INFO ") && !line.contains(" DEBUG "));
        !names.is_empty() && complaints.any(|line| names.iter().all(|name| line.contains(name.as_ref())))
    }
}
