// SPDX-License-Identifier: Apache-2.0
//! Takes the cuts of a cluster, one at a time, and waits for their uploads (docs/protocol/backup.md, "Taking a cut").
//!
//! No step before the upload waits for the store. A cut that fails is released and taken again, since its moment has passed.
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, Image};
use odradek_model::{BrokerId, LeaderEpoch, LogStart, Offset, TRANSACTIONS_TOPIC, TopicIdPartition};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{Cut, CutEnd, FlushStage, NotedPartition, OpenCut, flushed_end, partition_name};
use odradek_wire::private::BackupStepRequest;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, warn};

use super::flush::{FIRST_PAUSE, MAX_PAUSE, flush_all};
use super::requests::alter_backup_fully;
use super::{BucketManager, ManagerError, ManagerParts};
use crate::parallel::in_parallel;

/// Each attempt can delay commits by a second. So a broker that keeps failing costs them at most this many seconds in an interval.
const MAX_ATTEMPTS: u32 = 4;
/// After this many cuts in a row were discarded for the sake of one topic, the next one is kept. Otherwise the users of any topic
/// could stop the backup of all others.
const MAX_DISCARDS: u32 = MAX_ATTEMPTS - 1;
/// The limits of the time that one step of an attempt may take. Between them, it is an eighth of the interval.
const STEP_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// How long a round of releases waits for a silent broker. A hold that is not released ends by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The partitions about which each broker is asked.
type Questions = BTreeMap<BrokerId, Vec<(TopicIdPartition, LeaderEpoch)>>;

/// The cuts of one term of the bucket manager.
#[derive(Default)]
pub(super) struct Cuts {
    open: Option<(i64, OpenCut)>,
    last: Option<Arc<Cut>>,
    /// Why the last attempt has failed.
    failure: Option<String>,
    /// How many cuts were discarded because of a shortfall since the last complete one.
    discards: u32,
    /// The number of lost backups that the cuts already take into account.
    losses: u64,
}

impl Cuts {
    /// The newest complete cut.
    pub(super) fn last(&mut self, manager: &BucketManager) -> Option<Arc<Cut>> {
        self.forget_after_loss(manager);
        self.last.clone()
    }

    /// Why there is no newer cut.
    pub(super) fn lagging(&self) -> Option<String> {
        self.open.as_ref().and_then(|(_, open)| open.lagging()).or_else(|| self.failure.clone())
    }

    /// The cuts may need an object that the store has lost, so no further snapshot may promise them.
    fn forget_after_loss(&mut self, manager: &BucketManager) {
        let losses = manager.progress.lock().lost_backups;
        if losses != self.losses {
            let failure = Some("the bucket has lost objects, which the brokers have to upload again".to_owned());
            *self = Self { failure, losses, ..Self::default() };
        }
    }

    /// Takes a cut and waits for its uploads, for most of an interval. If that is impossible, it still makes the leaders upload
    /// their records, for a user who prefers the newest data to a consistent moment.
    pub(super) async fn advance(&mut self, manager: &BucketManager, interval: Duration) -> Result<(), ManagerError> {
        let deadline = Instant::now() + interval * 3 / 4;
        let step_timeout = (interval / 8).clamp(STEP_TIMEOUTS.0, STEP_TIMEOUTS.1);
        self.forget_after_loss(manager);
        self.check_uploads(&manager.parts).await;
        for number in 0..MAX_ATTEMPTS {
            if self.open.is_some() || (number > 0 && Instant::now() >= deadline) {
                break;
            }
            let attempt = Attempt { manager, cut_id: manager.parts.random.number() as i64, step_timeout };
            match Box::pin(attempt.run()).await? {
                Ok(open) => {
                    (self.open, self.failure) = (Some((attempt.cut_id, open)), None);
                    let _ = timeout_at(deadline, self.follow(&manager.parts)).await;
                    if self.failure.is_none() {
                        return Ok(());
                    }
                }
                Err(reason) => {
                    debug!(reason, "cannot take a cut; retrying");
                    self.failure = Some(reason);
                    sleep(step_timeout * number / MAX_ATTEMPTS).await;
                }
            }
        }
        alter_backup_fully(&manager.parts, AlterBackup::Switch { is_enabled: true }).await?;
        flush_all(&manager.parts, interval / 4).await;
        Ok(())
    }

    /// Returns once no cut is open. The future may be dropped at any time.
    pub(super) async fn follow(&mut self, parts: &ManagerParts) {
        let mut pause = FIRST_PAUSE;
        while self.check_uploads(parts).await {
            sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }

    /// Returns whether a cut is still open.
    async fn check_uploads(&mut self, parts: &ManagerParts) -> bool {
        let Some((cut_id, open)) = &mut self.open else { return false };
        let (cut_id, image) = (*cut_id, parts.metadata.image());
        let mut outcome = open.observe(&image, self.last.as_deref());
        if let Some(reason) = open.shortfall().filter(|_| outcome.is_ok() && self.discards < MAX_DISCARDS) {
            (outcome, self.discards) = (Err(reason.to_owned()), self.discards + 1);
        }
        if outcome.is_ok() {
            for (key, result) in release_records(parts, cut_id, &leaders_of_noted(open.unconfirmed())).await {
                if result == BackupStepRequest::BROKEN {
                    let name = partition_name(&image, key);
                    outcome = Err(format!("{name}: compaction could not wait for the upload any longer"));
                } else if result >= 0 {
                    open.confirm(key);
                }
            }
        }
        if let Err(reason) = outcome {
            debug!(reason, "a cut was lost before its upload; taking another one");
            let held = leaders_of_noted(open.pending());
            (self.open, self.failure) = (None, Some(reason));
            release_records(parts, cut_id, &held).await;
        } else if let Some((_, open)) = self.open.take_if(|(_, open)| open.pending().next().is_none()) {
            if let Some(reason) = open.shortfall() {
                warn!(reason, "a topic keeps preventing cuts; it is unprotected until a cut contains all its records");
            }
            self.discards = 0;
            self.last = Some(Arc::new(on_blocking_thread(move || open.finish()).await));
        }
        self.open.is_some()
    }
}

/// One attempt to note the ends of all partitions.
struct Attempt<'a> {
    manager: &'a BucketManager,
    cut_id: i64,
    step_timeout: Duration,
}

/// The outer error ends the work on the snapshot. The inner one is the reason why the attempt has failed.
type Outcome<T> = Result<Result<T, String>, ManagerError>;

impl Attempt<'_> {
    async fn run(&self) -> Outcome<OpenCut> {
        let parts = &self.manager.parts;
        let time_ms = parts.clock.now_ms();
        let first = self.committed_image().await?;
        // Its leader may keep a log that is longer than the backup.
        if let Some(key) = first.refilling_partitions().next() {
            return Ok(Err(format!("{}: it is being refilled from its backup", partition_name(&first, key))));
        }
        let keys: Vec<_> = FlushStage::ALL.iter().flat_map(|stage| stage.partitions(&first)).collect();
        let (leaders, coordinators) = match (leaders_of(&first, &keys), leaders_of(&first, &journals(&first))) {
            (Ok(leaders), Ok(coordinators)) => (leaders, coordinators),
            (Err(reason), _) | (_, Err(reason)) => return Ok(Err(reason)),
        };
        // This step also shows that all leaders answer, before any commit has to wait for them.
        let noted = match self.gather(BackupStepRequest::HOLD_RECORDS, &first, &leaders).await {
            Ok(starts) => Box::pin(self.note_ends_between_commits(&first, &coordinators, &starts)).await,
            Err(reason) => Ok(Err(reason)),
        };
        let outcome = noted.map(|noted| noted.and_then(|(last, noted)| OpenCut::new(time_ms, &first, last, noted)));
        let unneeded = if let Ok(Ok(open)) = &outcome { leaders_of_noted(open.complete()) } else { leaders };
        release_records(parts, self.cut_id, &unneeded).await;
        outcome
    }

    /// Gives all new partitions a backup, and returns an image with all metadata that was committed before the call.
    async fn committed_image(&self) -> Result<Arc<Image>, ManagerError> {
        alter_backup_fully(&self.manager.parts, AlterBackup::Switch { is_enabled: true }).await?;
        Ok(self.manager.parts.metadata.image())
    }

    async fn note_ends_between_commits(
        &self,
        first: &Image,
        coordinators: &Questions,
        starts: &Answers,
    ) -> Outcome<(Arc<Image>, BTreeMap<TopicIdPartition, NotedPartition>)> {
        let planted = &self.manager.planted;
        let no_coordinators = Questions::new();
        let held = if planted.has(PlantedBug::CutWithoutHold) { &no_coordinators } else { coordinators };
        let noted = match self.gather(BackupStepRequest::HOLD_COMMITS, first, held).await {
            Ok(_) => self.note_ends(starts).await,
            Err(reason) => Ok(Err(reason)),
        };
        let released = ask_once(&self.manager.parts, BackupStepRequest::RELEASE_COMMITS, self.cut_id, held).await;
        if !matches!(noted, Ok(Ok(_))) || planted.has(PlantedBug::CutIgnoresBrokenHold) {
            return noted;
        }
        // A successor of a coordinator knows no hold, and only the metadata can rule one out.
        let image = self.committed_image().await?;
        if leaders_of(&image, &journals(&image)).as_ref() != Ok(coordinators) {
            return Ok(Err("a transaction coordinator has changed while the ends of the logs were noted".to_owned()));
        }
        let is_broken = |(key, _): &(TopicIdPartition, LeaderEpoch)| released.get(key) != Some(&0);
        if let Some((broker, _)) = held.iter().find(|(_, journals)| journals.iter().any(is_broken)) {
            return Ok(Err(format!(
                "commits on broker {broker} could not wait until all brokers had reported the ends of their logs; look \
                 for an overloaded broker"
            )));
        }
        noted
    }

    async fn note_ends(&self, starts: &Answers) -> Outcome<(Arc<Image>, BTreeMap<TopicIdPartition, NotedPartition>)> {
        let (mut stages, mut noted, mut image) = (FlushStage::ALL, BTreeMap::new(), Arc::default());
        if self.manager.planted.has(PlantedBug::CutNotesPositionsLast) {
            stages.rotate_left(1);
        }
        let mut is_image_old = true;
        for stage in stages {
            // A partition that was created a moment ago may already contain the output for the noted positions.
            if is_image_old {
                image = self.committed_image().await?;
            }
            let answered = async {
                let leaders = leaders_of(&image, &stage.partitions(&image))?;
                Ok((self.gather(BackupStepRequest::NOTE_ENDS, &image, &leaders).await?, leaders))
            };
            let (ends, leaders) = match answered.await {
                Ok(answered) => answered,
                Err(reason) => return Ok(Err(reason)),
            };
            is_image_old = !leaders.is_empty();
            for (leader, keys) in leaders {
                for (key, leader_epoch) in keys {
                    let state = **image.bucket_state(key).expect("the partition was found by its state");
                    let start = starts.get(&key).map_or(state.log_start, |(start, _)| LogStart(*start));
                    let Some(&(end, stable)) = ends.get(&key) else { continue };
                    let end = if self.manager.planted.has(PlantedBug::CutAtStableOffset) { stable } else { end };
                    let end = CutEnd { end, stable };
                    noted.insert(key, NotedPartition { leader, leader_epoch, start, end, state });
                }
            }
        }
        Ok(Ok((image, noted)))
    }

    /// Repeats a step until the brokers have answered for all partitions. The error names the first one that has failed.
    /// Partitions whose uploads end meanwhile get no answer.
    async fn gather(&self, kind: i8, image: &Image, questions: &Questions) -> Result<Answers, String> {
        let (questions, deadline): (Vec<_>, _) = (questions.iter().collect(), Instant::now() + self.step_timeout);
        let ask = |index: usize| self.gather_from(*questions[index].0, kind, image, questions[index].1, deadline);
        Ok(in_parallel(questions.len(), ask).await?.into_iter().flatten().collect())
    }

    async fn gather_from(
        &self,
        broker: BrokerId,
        kind: i8,
        image: &Image,
        keys: &[(TopicIdPartition, LeaderEpoch)],
        deadline: Instant,
    ) -> Result<Answers, String> {
        let (steps, mut pause) = (&self.manager.parts.steps, Duration::from_millis(1));
        let (mut answers, mut open, mut problem) = (Answers::new(), keys.to_vec(), String::new());
        while let Ok(response) = timeout_at(deadline, steps.ask_about_cut(broker, kind, self.cut_id, &open)).await {
            if let Ok(response) = response {
                problem = response.problem.to_string();
                for (index, ((key, _), &result)) in open.iter().zip(&response.results).enumerate() {
                    if result == BackupStepRequest::BROKEN {
                        return Err(format!("{}: on broker {broker}, {problem}", partition_name(image, *key)));
                    } else if result >= 0 {
                        let stable = response.stable_offsets.get(index).map_or(result, |at| result.min(*at).max(0));
                        answers.insert(*key, (result, stable));
                    }
                }
                open.retain(|(key, _)| !answers.contains_key(key));
            }
            if kind != BackupStepRequest::HOLD_COMMITS {
                let newest = self.manager.parts.metadata.image();
                let uploads = |key: TopicIdPartition| flushed_end(newest.topic_by_id(key.topic)?, key.partition);
                open.retain(|(key, _)| uploads(*key).is_some());
            }
            if open.is_empty() {
                return Ok(answers);
            }
            if timeout_at(deadline, sleep(pause)).await.is_err() || Instant::now() >= deadline {
                break;
            }
            pause = MAX_PAUSE.min(pause * 2);
        }
        let name = partition_name(image, open[0].0);
        Err(if problem.is_empty() {
            format!("{name}: its leader, broker {broker}, has not answered or is replacing the backup")
        } else {
            format!("{name}: on broker {broker}, {problem}")
        })
    }
}

/// The result of a step for each partition, and the last stable offset if the step reports one.
type Answers = BTreeMap<TopicIdPartition, (i64, Offset)>;

/// The logs of the transaction coordinators.
fn journals(image: &Image) -> Vec<TopicIdPartition> {
    let Some(topic) = image.topic(TRANSACTIONS_TOPIC) else { return Vec::new() };
    (0..topic.partitions.len() as i32).map(|partition| TopicIdPartition { topic: topic.id, partition }).collect()
}

fn leaders_of(image: &Image, keys: &[TopicIdPartition]) -> Result<Questions, String> {
    let mut questions = Questions::new();
    for &key in keys {
        let led = image.partition(key).and_then(|partition| Some((partition.leader?, partition.leader_epoch)));
        let (leader, epoch) = led.ok_or_else(|| format!("{}: it has no leader", partition_name(image, key)))?;
        questions.entry(leader).or_default().push((key, epoch));
    }
    Ok(questions)
}

fn leaders_of_noted<'a>(partitions: impl Iterator<Item = (&'a TopicIdPartition, &'a NotedPartition)>) -> Questions {
    let mut questions = Questions::new();
    for (key, noted) in partitions {
        questions.entry(noted.leader).or_default().push((*key, noted.leader_epoch));
    }
    questions
}

async fn release_records(parts: &ManagerParts, cut_id: i64, leaders: &Questions) -> BTreeMap<TopicIdPartition, i64> {
    ask_once(parts, BackupStepRequest::RELEASE_RECORDS, cut_id, leaders).await
}

/// Sends a release to all brokers, even if one of them fails. Returns the results that have arrived in time.
async fn ask_once(
    parts: &ManagerParts,
    kind: i8,
    cut_id: i64,
    questions: &Questions,
) -> BTreeMap<TopicIdPartition, i64> {
    let questions: Vec<_> = questions.iter().collect();
    let ask = |index: usize| {
        let (broker, keys) = questions[index];
        async move {
            let response = timeout(RELEASE_TIMEOUT, parts.steps.ask_about_cut(*broker, kind, cut_id, keys)).await;
            let results = response.ok().and_then(Result::ok).map_or_default(|response| response.results);
            Ok::<_, Infallible>(keys.iter().map(|(key, _)| *key).zip(results))
        }
    };
    let Ok(results) = in_parallel(questions.len(), ask).await;
    results.into_iter().flatten().collect()
}
