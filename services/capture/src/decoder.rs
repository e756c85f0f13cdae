// SPDX-License-Identifier: Apache-2.0
//! Finds out how a record becomes a row, and caches the schemas and plans for that.
//!
//! A record is bad only on proof. If the registry does not know an id, that is proof only for the records that were in the
//! topic before the lookup began, because a producer may register that id a moment later. An unclean election gives their offsets to
//! newer records, so the leader epoch counts too.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_capture_columns::{BadRecord, Columns, Plan, Planned, Source};
use odradek_capture_iceberg::{Environment, Error};
use odradek_client::ConsumedRecord;
use odradek_model::{LeaderEpoch, Offset};
use odradek_records::{RecordPart, SchemaId};
use odradek_registry_client::Frame;
use odradek_registry_formats::Schema;

use crate::options::ValueFormat;
use crate::planted::{Planted, PlantedBug};
use crate::ports::{Lookup, SchemaLookup};

/// The ids that are looked up before the records are fetched again. If all are unknown, that takes about ten seconds.
pub(crate) const MAX_LOOKUPS: usize = 100;
/// The pause after a lookup without a schema. Values of another format can have a new "id" in each record, and must not
/// flood the registry.
const MISS_PAUSE: Duration = Duration::from_millis(50);
/// The pause before an unknown id is looked up a second time. An instance of a registry may lag behind its leader.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(1);
/// A table's cache is emptied when it exceeds this size: several hundred usual schemas.
const MAX_CACHE_BYTES: usize = 8 << 20;
/// What an entry takes besides its schema: its key, a reason, and its part of a list of end offsets.
const ENTRY_BYTES: usize = 2048;
/// The plans are forgotten when there are more. A topic rarely mixes more than a few versions.
const MAX_PLANS: usize = 256;

/// The offset behind the last known record of each partition.
pub(crate) type Ends = BTreeMap<i32, Offset>;

enum Known {
    Schema(Arc<Schema>),
    /// The id was not registered when each partition had this end, and a record of this leader epoch.
    Unknown(Arc<BTreeMap<i32, (Offset, LeaderEpoch)>>),
    Unusable(String),
}

/// What to do with a record.
pub(crate) enum Decision<'a> {
    Tombstone,
    /// Decode this payload with this plan.
    Decode(&'a Plan, Cow<'a, [u8]>),
    Bad(BadRecord),
    /// Look its schema up first.
    LookUp,
    /// Give the table these columns first.
    Widen(Box<Columns>),
}

pub(crate) struct Decoder {
    format: ValueFormat,
    schemas: BTreeMap<SchemaId, Known>,
    bytes: usize,
    /// The highest leader epoch that each partition has shown before a lookup. A response has only the partitions of one leader, and a
    /// lookup for them must not take the earlier answer away from the others.
    epochs: BTreeMap<i32, LeaderEpoch>,
    /// By schema and by the index of the Protobuf message.
    plans: BTreeMap<(Option<SchemaId>, usize), Result<Plan, BadRecord>>,
    planted: Planted,
}

impl Decoder {
    pub(crate) fn new(format: ValueFormat, planted: Planted) -> Self {
        Self { format, schemas: BTreeMap::new(), bytes: 0, epochs: BTreeMap::new(), plans: BTreeMap::new(), planted }
    }

    /// To be called whenever the table's columns may have changed.
    pub(crate) fn forget_plans(&mut self) {
        self.plans.clear();
    }

    /// To be called when offsets may get other records than before, or ids other schemas. A plan contains its schema.
    pub(crate) fn forget_schemas(&mut self) {
        self.plans.clear();
        self.schemas.clear();
        self.epochs.clear();
        self.bytes = 0;
    }

    /// The schema that the value names, if the topic's values have schemas.
    pub(crate) fn frame<'a>(&self, record: &ConsumedRecord<'a>) -> Option<Frame<'a>> {
        Frame::find(record, RecordPart::Value).filter(|_| self.format == ValueFormat::Registry)
    }

    /// Whether the registry has to be asked about this id of the record.
    pub(crate) fn needs_lookup(&self, id: SchemaId, partition: i32, record: &ConsumedRecord<'_>) -> bool {
        match self.schemas.get(&id) {
            None => true,
            Some(Known::Unknown(ends)) => ends.get(&partition).is_none_or(|&(end, epoch)| {
                record.offset >= end
                    || (record.leader_epoch > epoch && !self.planted.has(PlantedBug::UnknownIdOutlastsElection))
            }),
            Some(Known::Schema(_) | Known::Unusable(_)) => false,
        }
    }

    pub(crate) fn decide<'a>(
        &'a mut self,
        partition: i32,
        record: &ConsumedRecord<'a>,
        columns: &Columns,
    ) -> Decision<'a> {
        let Some(value) = record.value else { return Decision::Tombstone };
        let bad = |reason: String| Decision::Bad(BadRecord(reason));
        let frame = match (self.format, self.frame(record)) {
            (ValueFormat::Json, _) => return self.plan((None, 0), &Source::Json, value.into(), columns),
            (ValueFormat::Bytes, _) => return self.plan((None, 0), &Source::Bytes, value.into(), columns),
            (ValueFormat::Registry, None) => return bad("the value does not begin with a schema id".to_owned()),
            (ValueFormat::Registry, Some(frame)) => frame,
        };
        let (id, payload) = (frame.id, frame.payload());
        if self.needs_lookup(id, partition, record) {
            return Decision::LookUp;
        }
        let schema = match &self.schemas[&id] {
            Known::Schema(schema) => Arc::clone(schema),
            Known::Unknown(_) => return bad(format!("the registry has no schema {id}")),
            Known::Unusable(reason) => return bad(format!("schema {id} cannot be used: {reason}")),
        };
        match schema.message_of(&payload) {
            Ok(message) => self.plan((Some(id), message), &Source::Schema { schema, message }, payload, columns),
            Err(error) => bad(error.to_string()),
        }
    }

    fn plan<'a>(
        &'a mut self,
        key: (Option<SchemaId>, usize),
        source: &Source,
        payload: Cow<'a, [u8]>,
        columns: &Columns,
    ) -> Decision<'a> {
        if self.plans.len() > MAX_PLANS {
            self.plans.clear();
        }
        let plan = match self.plans.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => match columns.plan(source) {
                Ok(Planned { wider: Some(wider), .. }) => return Decision::Widen(Box::new(wider)),
                planned => entry.insert(planned.map(|planned| planned.plan)),
            },
        };
        match plan {
            Ok(plan) => Decision::Decode(plan, payload),
            Err(reason) => Decision::Bad(reason.clone()),
        }
    }

    /// Asks the registry about these ids. It leaves out some if they are many or large, but never all.
    /// `ends` must have been reported before this call.
    pub(crate) async fn look_up(
        &mut self,
        Wanted { first, later, epochs }: &Wanted,
        ends: &Ends,
        registry: &mut dyn SchemaLookup,
        environment: &dyn Environment,
    ) -> Result<(), Error> {
        if self.bytes > MAX_CACHE_BYTES {
            self.forget_schemas();
        }
        if self.planted.has(PlantedBug::LookupForgetsOtherLeaders) {
            self.epochs.clear();
        }
        for (partition, epoch) in epochs {
            self.epochs.entry(*partition).and_modify(|known| *known = *epoch.max(known)).or_insert(*epoch);
        }
        let with_epoch =
            |(partition, end): (&i32, &Offset)| (*partition, (*end, *self.epochs.get(partition).unwrap_or(&-1)));
        let ends = Arc::new(ends.iter().map(with_epoch).collect());
        let mut ids: Vec<SchemaId> = first.iter().chain(later.difference(first)).take(MAX_LOOKUPS).copied().collect();
        // One id that the account may not read must not keep the records before it from their schemas.
        let mut failure = None;
        for is_confirmation in [false, true] {
            if is_confirmation && !ids.is_empty() {
                environment.sleep(CONFIRMATION_PAUSE).await;
            }
            for id in std::mem::take(&mut ids) {
                if self.bytes > MAX_CACHE_BYTES && !is_confirmation {
                    break;
                }
                let (known, bytes) = match registry.look_up(id).await {
                    Ok(Lookup::Found(schema, bytes)) => (Some(Known::Schema(schema)), bytes),
                    Ok(Lookup::Unusable(reason)) => (Some(Known::Unusable(reason)), 0),
                    Ok(Lookup::Unknown) => (is_confirmation.then(|| Known::Unknown(Arc::clone(&ends))), 0),
                    Err(_) if self.planted.has(PlantedBug::FailedLookupIsBadRecord) => {
                        (Some(Known::Unknown(Arc::clone(&ends))), 0)
                    }
                    Err(error) => {
                        failure = failure.or(first.contains(&id).then_some(error));
                        break;
                    }
                };
                if !matches!(known, Some(Known::Schema(_))) {
                    environment.sleep(MISS_PAUSE).await;
                }
                let Some(known) = known else {
                    ids.push(id);
                    continue;
                };
                self.bytes += bytes + self.schemas.insert(id, known).map_or(ENTRY_BYTES, |_| 0);
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// The schemas that the records of a response need.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    /// The id at which each partition waits.
    pub(crate) first: BTreeSet<SchemaId>,
    /// Up to [`MAX_LOOKUPS`] ids of the records behind them. Looking them up saves a fetch for each.
    pub(crate) later: BTreeSet<SchemaId>,
    /// The leader epoch of the last record that was seen in each of these partitions.
    pub(crate) epochs: BTreeMap<i32, LeaderEpoch>,
}
