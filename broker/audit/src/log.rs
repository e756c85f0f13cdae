// SPDX-License-Identifier: Apache-2.0
//! Turns events into lines, and queues the lines until the caller takes them.
//!
//! Changes have a queue of their own, which is taken first and never drops a line. All other events are counted in tables, and
//! they are lost only if the table is full and their line exceeds the queue's memory or a rate.
use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;

use odradek_model::{AllowanceHolder, Allowances, MonotonicTime, Timestamp};

use crate::event::{Activity, Caller, EventType, Fields, MAX_LINE_BYTES};
use crate::line_rate::{LineRate, SharedRate};
use crate::summaries::{Summaries, Summary};

/// Memory for the lines of changes, from their admission until their results are taken. A request may have half of it, which
/// holds both lines for each of 10,000 ACLs, the most that the controller accepts at once.
const CHANGE_BYTES: usize = 16 << 20;
/// The memory of a queued line beside its own fields, with room for a result.
const LINE_BYTES: usize = 128;
/// A holder may cause 20,000 lines at once, and then 100 each second. That is 10 MB and 50 kB/s, and the kubelet keeps 50 MB of
/// a container's log by default. So one account cannot rotate a line away before a collector has read it.
const BURST_LINES: i64 = 20_000;
const LINES_PER_SECOND: i64 = 100;
/// The rate of all holders together. It exceeds the rate of one holder, and applies separately to changes, to reads and to other
/// uses. The three bursts add up to 90,000 lines or 46 MB, still less than the kubelet keeps.
const SHARED_BURST_LINES: i64 = 30_000;
const SHARED_LINES_PER_SECOND: i64 = 125;
/// What each holder may still cause while others have used up a shared rate: 200 changes at once, more than an application makes
/// when it starts. The reserves of 75 holders add up to one more shared burst, and then to 200 kB/s, of which the kubelet keeps four
/// minutes.
const RESERVE_LINES: i64 = 400;
const RESERVE_LINES_PER_SECOND: i64 = 5;
/// For the rate, a longer line counts as several.
const USUAL_LINE_BYTES: usize = 512;
/// The lines of refusals each second, for one holder and for all. Attackers choose their names, so these limits are low.
const REFUSALS_PER_SECOND: (i64, i64) = (10, 100);
/// Memory for the summaries of refusals: 3,000 usual ones, half of what their rate admits in a minute.
const REFUSAL_BYTES: usize = 1 << 20;
const REFUSAL_INTERVAL_MS: i64 = 60_000;
const USE_INTERVAL_MS: i64 = 3_600_000;
/// A holder with less of the table than this, some 700 entries, lacks room because of other holders. It is not throttled.
const FLOOD_BYTES: usize = 256 << 10;

/// The current time on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// For the lines.
    pub wall_ms: Timestamp,
    /// For rates and intervals.
    pub monotonic: MonotonicTime,
}

/// What tells the lines of one run of one broker from all others.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    pub cluster: &'a str,
    pub broker: i32,
    /// A random number. The field `seq` counts the lines of a run from 1.
    pub run: u32,
}

/// The changes of one request.
#[derive(Debug, Default)]
pub struct ChangeList {
    changes: Vec<Fields>,
    /// The memory of both lines of each change.
    bytes: usize,
}

impl ChangeList {
    /// Adds a change: its action, its resource and its details. Returns false, and keeps nothing more, once the list is too
    /// long to be admitted.
    pub fn push(&mut self, change: Fields) -> bool {
        self.bytes += 2 * memory_of(&change);
        if !self.is_too_long() {
            self.changes.push(change);
        }
        !self.is_too_long()
    }

    /// Whether the request changes nothing.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    fn is_too_long(&self) -> bool {
        self.bytes > CHANGE_BYTES / 2
    }
}

/// Why a request may not begin its changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotAdmitted {
    /// The request has more changes than the log can ever take.
    TooLong,
    /// The holder has caused too many lines, and may try again after this many milliseconds.
    TooFast(i64),
    /// All holders together have caused too many lines, and the request exceeds the holder's reserve. The holder may try again
    /// after this many milliseconds.
    Busy(i64),
    /// Earlier changes use up the holder's allowance of the memory, until they are finished and taken.
    Full,
}

/// Changes whose first lines are queued.
#[derive(Debug)]
pub struct Begun<K> {
    /// The changes may be executed once a [`Batch`] with at least this `changes_end` is written.
    pub position: u64,
    pub changes: OpenChanges<K>,
}

/// Changes without a result. They keep their memory until they are passed to [`AuditLog::finish`].
#[derive(Debug)]
pub struct OpenChanges<K> {
    source: Arc<Source<K>>,
    changes: Vec<Fields>,
}

/// How a change has ended. The texts are the names of Kafka's errors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeResult {
    Ok,
    /// Some partitions of the resource were changed, and others were not.
    Partial(&'static str),
    Failed(&'static str),
    /// The change may have happened, or may still happen.
    Unknown(Option<&'static str>),
}

impl ChangeResult {
    fn fields(self) -> Fields {
        let (result, error) = match self {
            Self::Ok => ("ok", None),
            Self::Partial(error) => ("partial", Some(error)),
            Self::Failed(error) => ("failed", Some(error)),
            Self::Unknown(error) => ("unknown", error),
        };
        Fields::default().text("result", result).optional_text("error", error)
    }
}

/// Finished lines.
#[derive(Debug, Clone)]
pub struct Batch {
    /// Each line is a JSON object, and ends with a line feed.
    pub text: String,
    /// Whether the lines are about changes. Either all of them are, or none.
    pub has_changes: bool,
    /// The number of lines about changes that have been taken so far, including these.
    pub changes_end: u64,
}

/// The caller of a request with changes.
#[derive(Debug)]
struct Source<K> {
    holder: K,
    fields: Fields,
}

#[derive(Debug)]
struct ChangeLine<K> {
    time_ms: Timestamp,
    source: Arc<Source<K>>,
    change: Fields,
    /// `None` before the change.
    result: Option<ChangeResult>,
}

#[derive(Debug)]
struct OtherLine<K> {
    time_ms: Timestamp,
    kind: EventType,
    /// `None` for the lines of the log itself, which are few.
    holder: Option<K>,
    fields: Fields,
}

/// The lines that are not about changes.
#[derive(Debug)]
struct OtherLines<K> {
    lines: VecDeque<OtherLine<K>>,
    memory: Allowances<K>,
}

impl<K: AllowanceHolder> OtherLines<K> {
    /// Returns false if the line exceeds the holder's allowance.
    fn push(&mut self, holder: Option<&K>, kind: EventType, fields: Fields, time_ms: Timestamp) -> bool {
        let fits = holder.is_none_or(|holder| self.memory.try_take(holder, memory_of(&fields)).is_ok());
        if fits {
            self.lines.push_back(OtherLine { time_ms, kind, holder: holder.cloned(), fields });
        }
        fits
    }
}

/// The audit log of one run of a broker. `K` is the holder of allowances and rates: an account, or the address of a client
/// without one.
#[derive(Debug)]
pub struct AuditLog<K> {
    origin: Fields,
    lines_taken: u64,
    changes: VecDeque<ChangeLine<K>>,
    changes_taken: u64,
    change_memory: Allowances<K>,
    others: OtherLines<K>,
    rate: LineRate<K>,
    shared_change_rate: SharedRate<K>,
    /// Only existing topics can be read, whereas a client can invent any number of groups for commits. Reads therefore have a
    /// rate of their own, so that the cheaper flood cannot hide them.
    shared_read_rate: SharedRate<K>,
    /// For logins, writes and commits.
    shared_use_rate: SharedRate<K>,
    uses: Summaries<K>,
    uses_due: MonotonicTime,
    refusals: Summaries<K>,
    refusals_due: MonotonicTime,
    refusal_rates: (LineRate<K>, LineRate<()>),
    /// Denied requests and failed logins since the last interval for which even a count by caller had no room.
    anonymous_refusals: [u64; 2],
    /// The events that were lost since the last line of the type `gap`.
    unreported_losses: u64,
    /// Whether a line `gap` has reported losses in this interval of refusals. Later losses wait for the next interval, since a
    /// line for each lost event would be a flood of its own.
    has_recent_gap: bool,
    losses: u64,
    /// A buffer for the keys of summaries.
    key: Vec<u8>,
}

impl<K: AllowanceHolder> AuditLog<K> {
    /// Queues the line `start` with `settings`. The table of summaries may grow to `summary_bytes`, and so may their lines.
    pub fn new(origin: Origin<'_>, settings: Fields, summary_bytes: usize, now: Now) -> Self {
        let Origin { cluster, broker, run } = origin;
        let (own, all) = REFUSALS_PER_SECOND;
        let mut others = OtherLines { lines: VecDeque::new(), memory: Allowances::new(summary_bytes) };
        others.push(None, EventType::Start, settings, now.wall_ms);
        Self {
            origin: Fields::default()
                .text("cluster", cluster)
                .number("broker", broker)
                .text("run", &format!("{run:08x}")),
            lines_taken: 0,
            changes: VecDeque::new(),
            changes_taken: 0,
            change_memory: Allowances::new(CHANGE_BYTES),
            others,
            rate: LineRate::new(BURST_LINES, LINES_PER_SECOND),
            shared_change_rate: shared_rate(),
            shared_read_rate: shared_rate(),
            shared_use_rate: shared_rate(),
            uses: Summaries::new(summary_bytes),
            uses_due: MonotonicTime(now.monotonic.0 + USE_INTERVAL_MS),
            refusals: Summaries::new(REFUSAL_BYTES),
            refusals_due: MonotonicTime(now.monotonic.0 + REFUSAL_INTERVAL_MS),
            refusal_rates: (LineRate::new(own, own), LineRate::new(all, all)),
            anonymous_refusals: [0; 2],
            unreported_losses: 0,
            has_recent_gap: false,
            losses: 0,
            key: Vec::new(),
        }
    }

    /// Queues a line `begun` for each change, and empties the list. The operator `is_exempt` from the rates, and from what other
    /// holders leave of the memory.
    ///
    /// # Errors
    /// Fails, and leaves the list as it is, if the changes may not begin now.
    pub fn begin(
        &mut self,
        holder: &K,
        is_exempt: bool,
        caller: &Caller<'_>,
        list: &mut ChangeList,
        now: Now,
    ) -> Result<Begun<K>, NotAdmitted> {
        let fields = caller.identity(true).and(&caller.details());
        let weights = list.changes.iter().map(|change| weight(change.as_str().len() + fields.as_str().len()));
        let lines = 2 * weights.sum::<usize>();
        let wait_ms = self.rate.wait_ms(holder, now.monotonic);
        let shared_wait_ms = self.shared_change_rate.wait_ms(holder, lines, now.monotonic);
        let has_room = if is_exempt {
            self.change_memory.used_by(holder) + list.bytes <= CHANGE_BYTES / 2
        } else {
            self.change_memory.check(holder, list.bytes).is_ok()
        };
        if list.is_too_long() {
            return Err(NotAdmitted::TooLong);
        } else if wait_ms > 0 && !is_exempt {
            return Err(NotAdmitted::TooFast(wait_ms));
        } else if shared_wait_ms > 0 && !is_exempt {
            return Err(NotAdmitted::Busy(shared_wait_ms));
        } else if !has_room {
            return Err(NotAdmitted::Full);
        }
        let ChangeList { changes, bytes } = std::mem::take(list);
        self.change_memory.add(holder, bytes);
        let source = Arc::new(Source { holder: holder.clone(), fields });
        if !is_exempt {
            self.rate.charge(holder, lines, now.monotonic);
            self.shared_change_rate.charge(holder, lines, now.monotonic);
        }
        for change in &changes {
            let (source, change) = (Arc::clone(&source), change.clone());
            self.changes.push_back(ChangeLine { time_ms: now.wall_ms, source, change, result: None });
        }
        let position = self.changes_taken + self.changes.len() as u64;
        Ok(Begun { position, changes: OpenChanges { source, changes } })
    }

    /// Queues the result of each change, which `result` returns for its place in the list. `effects` are further changes that
    /// were not known before, such as the ACLs that a filter has deleted. The caller has to bound them.
    pub fn finish(
        &mut self,
        open: OpenChanges<K>,
        result: impl Fn(usize) -> ChangeResult,
        effects: Vec<Fields>,
        now: Now,
    ) {
        let OpenChanges { source, changes } = open;
        self.change_memory.add(&source.holder, effects.iter().map(memory_of).sum());
        let results = changes.into_iter().enumerate().map(|(place, change)| (change, result(place)));
        for (change, result) in effects.into_iter().map(|effect| (effect, ChangeResult::Ok)).chain(results) {
            let source = Arc::clone(&source);
            self.changes.push_back(ChangeLine { time_ms: now.wall_ms, source, change, result: Some(result) });
        }
    }

    /// Counts a login, a read, a write or a commit that repeats an earlier one. Returns false if it is the first, which the caller
    /// then passes to [`Self::record_use`]. This neither allocates nor needs the time.
    pub fn count_use(&mut self, caller: &Caller<'_>, activity: &Activity<'_>, bytes: u64) -> bool {
        [true, false].into_iter().any(|with_address| {
            activity.write_key(caller, with_address, &mut self.key);
            self.uses.count(&self.key, bytes)
        })
    }

    /// Records a use that [`Self::count_use`] has just not counted. Returns the milliseconds for which the caller's connection
    /// has to be throttled.
    pub fn record_use(
        &mut self,
        holder: &K,
        caller: &Caller<'_>,
        activity: &Activity<'_>,
        bytes: u64,
        now: Now,
    ) -> i64 {
        // An account with many pods and topics would otherwise replace its entries all the time, and be throttled for that.
        let used = self.uses.memory.used_by(holder);
        let with_address = 2 * used < self.uses.memory.allowance_of(holder);
        let fields = activity.fields().and(&caller.identity(with_address));
        let mut summary = Summary { kind: activity.kind, fields, count: 1, bytes, since_ms: now.wall_ms };
        let wait_ms = self.rate.wait_ms(holder, now.monotonic);
        let is_flood = used >= FLOOD_BYTES;
        if wait_ms == 0 || is_flood {
            let first = activity.fields().and(&caller.identity(true)).and(&caller.details()).number("count", 1);
            let first = if bytes > 0 { first.number("bytes", bytes) } else { first };
            if self.push_use(holder, activity.kind, first, now) {
                (summary.count, summary.bytes) = (0, 0);
            }
        }
        activity.write_key(caller, with_address, &mut self.key);
        while let Err(rejected) = self.uses.insert(holder, &self.key, summary) {
            summary = rejected;
            let Some(oldest) = self.uses.remove_oldest(holder) else {
                self.lose(summary.count);
                break;
            };
            let may_write = wait_ms == 0 || is_flood;
            if oldest.count > 0 && !(may_write && self.push_use(holder, oldest.kind, oldest.line(), now)) {
                self.lose(oldest.count);
            }
        }
        if is_flood { wait_ms } else { 0 }
    }

    /// The milliseconds for which a holder that floods the log has to be throttled.
    pub fn throttle_ms(&mut self, holder: &K, now: Now) -> i64 {
        if self.uses.memory.used_by(holder) >= FLOOD_BYTES { self.rate.wait_ms(holder, now.monotonic) } else { 0 }
    }

    /// Queues a line about uses, unless the shared rate or the holder's memory is used up. A throttle alone would not bound these
    /// lines, because it slows each connection only after its request. The shared rate throttles no client, since one tenant could
    /// then slow down the reads and writes of another.
    fn push_use(&mut self, holder: &K, kind: EventType, fields: Fields, now: Now) -> bool {
        let lines = weight(fields.as_str().len());
        self.rate.charge(holder, lines, now.monotonic);
        let shared = if kind == EventType::Read { &mut self.shared_read_rate } else { &mut self.shared_use_rate };
        if shared.wait_ms(holder, lines, now.monotonic) > 0 {
            return false;
        }
        shared.charge(holder, lines, now.monotonic);
        self.others.push(Some(holder), kind, fields, now.wall_ms)
    }

    fn lose(&mut self, events: u64) {
        self.unreported_losses += events;
        self.losses += events;
    }

    /// Records a denied request or a failed login. `reason` is called only for a line of its own, and may add two texts.
    pub fn record_refusal(
        &mut self,
        holder: &K,
        caller: &Caller<'_>,
        activity: &Activity<'_>,
        reason: impl FnOnce() -> Fields,
        now: Now,
    ) {
        activity.write_key(caller, true, &mut self.key);
        if self.refusals.count(&self.key, 0) {
            return;
        }
        let summary = |fields, count| Summary { kind: activity.kind, fields, count, bytes: 0, since_ms: now.wall_ms };
        let (own, all) = &mut self.refusal_rates;
        if own.wait_ms(holder, now.monotonic) == 0 && all.wait_ms(&(), now.monotonic) == 0 {
            let fields = activity.fields().and(&caller.identity(true));
            let first = fields.clone().and(&caller.details()).and(&reason()).number("count", 1);
            own.charge(holder, weight(first.as_str().len()), now.monotonic);
            all.charge(&(), weight(first.as_str().len()), now.monotonic);
            if self.others.push(Some(holder), activity.kind, first, now.wall_ms) {
                // Without an entry, the next repetition counts as a first event again.
                _ = self.refusals.insert(holder, &self.key, summary(fields, 0));
                return;
            }
        }
        Activity { action: "", resource: "", name: "", ..*activity }.write_key(caller, true, &mut self.key);
        let is_counted = self.refusals.count(&self.key, 0)
            || self.refusals.insert(holder, &self.key, summary(caller.identity(true), 1)).is_ok();
        if !is_counted {
            self.anonymous_refusals[usize::from(activity.kind == EventType::LoginFailed)] += 1;
        }
    }

    /// Queues the summaries that are due. Returns the time of the next call.
    pub fn tick(&mut self, now: Now) -> MonotonicTime {
        if now.monotonic >= self.refusals_due {
            self.refusals_due = MonotonicTime(now.monotonic.0 + REFUSAL_INTERVAL_MS);
            self.report_refusals(now, false);
            self.has_recent_gap = false;
            self.report_losses(now.wall_ms);
            self.rate.forget_idle(now.monotonic);
            self.refusal_rates.0.forget_idle(now.monotonic);
            for shared in [&mut self.shared_change_rate, &mut self.shared_read_rate, &mut self.shared_use_rate] {
                shared.forget_idle(now.monotonic);
            }
        }
        if now.monotonic >= self.uses_due {
            self.uses_due = MonotonicTime(now.monotonic.0 + USE_INTERVAL_MS);
            report(&mut self.uses, &mut self.others, now, false);
        }
        self.refusals_due.min(self.uses_due)
    }

    fn report_refusals(&mut self, now: Now, is_last: bool) {
        report(&mut self.refusals, &mut self.others, now, is_last);
        let counts = std::mem::take(&mut self.anonymous_refusals);
        for (kind, count) in [EventType::Denied, EventType::LoginFailed].into_iter().zip(counts) {
            if count > 0 {
                self.others.push(None, kind, Fields::default().number("count", count), now.wall_ms);
            }
        }
    }

    /// Queues all summaries, because the run is about to end.
    pub fn flush(&mut self, now: Now) {
        self.report_refusals(now, true);
        report(&mut self.uses, &mut self.others, now, true);
        self.report_losses(now.wall_ms);
    }

    /// Queues all summaries, and the line `stop`.
    pub fn stop(&mut self, now: Now) {
        self.flush(now);
        self.others.push(None, EventType::Stop, Fields::default(), now.wall_ms);
    }

    fn report_losses(&mut self, now_ms: Timestamp) {
        let lost = std::mem::take(&mut self.unreported_losses);
        if lost > 0 {
            self.has_recent_gap = true;
            self.others.push(None, EventType::Gap, Fields::default().number("count", lost), now_ms);
        }
    }

    /// Queues a line `gap` for lines that the output has, and the audit topic lacks.
    pub fn record_topic_gap(&mut self, lines: u64, now: Now) {
        self.others.push(
            None,
            EventType::Gap,
            Fields::default().number("count", lines).flag("onlyInTopic"),
            now.wall_ms,
        );
    }

    /// The number of events of this run that no line counts, except for a line `gap`.
    pub fn losses(&self) -> u64 {
        self.losses
    }

    /// Whether [`Self::take`] would return lines.
    pub fn has_lines(&self) -> bool {
        !self.changes.is_empty()
            || !self.others.lines.is_empty()
            || (self.unreported_losses > 0 && !self.has_recent_gap)
    }

    /// Takes the next lines: those about changes if there are any, and as many as fit into `max_bytes`, but at least one.
    ///
    /// # Panics
    /// Panics if a line is longer than [`MAX_LINE_BYTES`], which the bounds of [`Fields`] rule out.
    pub fn take(&mut self, max_bytes: usize, now_ms: Timestamp) -> Option<Batch> {
        if self.others.lines.is_empty() && !self.has_recent_gap {
            self.report_losses(now_ms);
        }
        // The line `start` comes before any change.
        let has_changes = !self.changes.is_empty() && self.lines_taken > 0;
        let mut text = String::new();
        loop {
            let (time_ms, kind, fields) = match (self.changes.front(), self.others.lines.front()) {
                (Some(line), _) if has_changes => {
                    let begun = || Fields::default().text("result", "begun");
                    let result = line.result.map_or_else(begun, ChangeResult::fields);
                    (line.time_ms, EventType::Change, line.change.clone().and(&line.source.fields).and(&result))
                }
                (_, Some(line)) if !has_changes => (line.time_ms, line.kind, line.fields.clone()),
                _ => break,
            };
            let head = Fields::default().time("time", time_ms).and(&self.origin).number("seq", self.lines_taken + 1);
            let start = text.len();
            _ = writeln!(text, "{{\"audit\":1{}{}}}", head.text("type", kind.name()).as_str(), fields.as_str());
            assert!(text.len() - start <= MAX_LINE_BYTES, "a line of the audit log is too long");
            if text.len() > max_bytes && start > 0 {
                text.truncate(start);
                break;
            }
            self.remove_first(has_changes);
        }
        (!text.is_empty()).then_some(Batch { text, has_changes, changes_end: self.changes_taken })
    }

    fn remove_first(&mut self, is_change: bool) {
        self.lines_taken += 1;
        if is_change && let Some(line) = self.changes.pop_front() {
            self.changes_taken += 1;
            self.change_memory.release(&line.source.holder, memory_of(&line.change));
        } else if let Some(OtherLine { holder: Some(holder), fields, .. }) = self.others.lines.pop_front() {
            self.others.memory.release(&holder, memory_of(&fields));
        }
    }
}

/// The last lines of a run have no later chance, so they may exceed the allowances. The table bounds them.
fn report<K: AllowanceHolder>(summaries: &mut Summaries<K>, lines: &mut OtherLines<K>, now: Now, is_last: bool) {
    summaries.report_all(now.wall_ms, |holder, summary| {
        lines.push((!is_last).then_some(holder), summary.kind, summary.line(), now.wall_ms)
    });
}

fn shared_rate<K: AllowanceHolder>() -> SharedRate<K> {
    let common = LineRate::new(SHARED_BURST_LINES, SHARED_LINES_PER_SECOND);
    SharedRate::new(common, LineRate::new(RESERVE_LINES, RESERVE_LINES_PER_SECOND))
}

fn memory_of(fields: &Fields) -> usize {
    LINE_BYTES + fields.as_str().len()
}

/// The number of lines that a line with this many bytes of fields counts as.
fn weight(bytes: usize) -> usize {
    bytes.div_ceil(USUAL_LINE_BYTES)
}
