// SPDX-License-Identifier: Apache-2.0
//! Changes of client quotas (`ClientQuotaControlManager`).

use std::collections::BTreeMap;

use odradek_security::quota::{QuotaChange, QuotaEntity, QuotaKey, QuotaValue};
use thiserror::Error;

use super::capacity::{CapacityError, Headroom};
use super::{ControllerSettings, Decision};
use crate::Image;
use crate::image::client_quota_record;

/// Maximum number of quotas that a request changes. Their records, each with at most two names of 1 KiB, fit into one
/// batch ([`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES)).
const MAX_QUOTA_CHANGES: usize = 5000;

/// Changes client quotas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterClientQuotas {
    /// The changes of each entity.
    pub changes: Vec<QuotaChange>,
    /// Only validate the request.
    pub validate_only: bool,
}

/// Why the quotas of an entity were not changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AlterClientQuotasError {
    /// `INVALID_REQUEST`, 42. Kafka applies the first change, but still responds with this error.
    #[error("Ignoring duplicate entity")]
    Duplicate,
    /// `INVALID_REQUEST`, 42.
    #[error("more than {MAX_QUOTA_CHANGES} quotas in one request")]
    TooMany,
    /// `POLICY_VIOLATION`, 44.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

/// The reply has one result for each entity of the request.
pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterClientQuotas,
) -> Decision<Vec<Result<(), AlterClientQuotasError>>> {
    let changes = &command.changes;
    if changes.iter().map(|change| change.values.len()).sum::<usize>() > MAX_QUOTA_CHANGES {
        return Decision { records: Vec::new(), reply: vec![Err(AlterClientQuotasError::TooMany); changes.len()] };
    }
    let mut occurrences: BTreeMap<&QuotaEntity, usize> = BTreeMap::new();
    for change in changes {
        *occurrences.entry(&change.entity).or_default() += 1;
    }
    let mut headroom = Headroom::new(image, settings);
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(changes.len());
    for change in changes {
        if occurrences[&change.entity] > 1 {
            reply.push(Err(AlterClientQuotasError::Duplicate));
            continue;
        }
        let present = image.client_quotas().get(&change.entity);
        let is_new = |(key, value): &(&QuotaKey, &Option<QuotaValue>)| {
            present.and_then(|values| values.get(key)) != value.as_ref()
        };
        let changed = change.values.iter().filter(is_new);
        let new: Vec<_> = changed.map(|(key, value)| client_quota_record(&change.entity, *key, *value)).collect();
        reply.push(headroom.take_with_reserve(&new).map(|()| records.extend(new)).map_err(Into::into));
    }
    if command.validate_only {
        records.clear();
    }
    Decision { records, reply }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ControllerCommand, ControllerReply, apply, decide};

    fn change(user: &str, rates: &[Option<f64>]) -> QuotaChange {
        let names = ["producer_byte_rate", "consumer_byte_rate"];
        let rates = names.into_iter().zip(rates.iter().copied());
        QuotaChange::parse([("user", Some(user))], rates).expect("the change is valid")
    }

    /// Executes the command. Returns the outcomes and the number of records.
    fn alter(
        image: &mut Image,
        changes: Vec<QuotaChange>,
        validate_only: bool,
    ) -> (Vec<Result<(), AlterClientQuotasError>>, usize) {
        let command = ControllerCommand::AlterClientQuotas(AlterClientQuotas { changes, validate_only });
        let decision = decide(image, &ControllerSettings::default(), &command, 0);
        for record in &decision.records {
            *image = apply(image, 1, record).expect("records are valid");
        }
        match decision.reply {
            ControllerReply::AlterClientQuotas(outcomes) => (outcomes, decision.records.len()),
            other => panic!("{other:?}"),
        }
    }

    fn quotas(image: &Image) -> Vec<(String, Vec<(QuotaKey, f64)>)> {
        let values =
            |values: &BTreeMap<QuotaKey, QuotaValue>| values.iter().map(|(key, value)| (*key, value.get())).collect();
        let name = |entity: &QuotaEntity| entity.parts().filter_map(|(_, name)| name.name()).collect();
        image.client_quotas().iter().map(|(entity, of)| (name(entity), values(of))).collect()
    }

    #[test]
    fn only_changes_are_recorded() {
        let mut image = Image::empty();
        let changes = || vec![change("a", &[Some(1.0), Some(2.0)]), change("b", &[Some(3.0)])];
        assert_eq!(alter(&mut image, changes(), true), (vec![Ok(()), Ok(())], 0));
        assert_eq!(quotas(&image), []);
        assert_eq!(alter(&mut image, changes(), false), (vec![Ok(()), Ok(())], 3));
        assert_eq!(alter(&mut image, changes(), false), (vec![Ok(()), Ok(())], 0));
        let removal = vec![change("a", &[None, Some(4.0)]), change("b", &[None]), change("c", &[None])];
        assert_eq!(alter(&mut image, removal, false), (vec![Ok(()); 3], 3));
        assert_eq!(quotas(&image), [("a".to_owned(), vec![(QuotaKey::ConsumerByteRate, 4.0)])]);
    }

    #[test]
    fn duplicates_and_too_many_changes_are_refused() {
        let mut image = Image::empty();
        let twice = vec![change("a", &[Some(1.0)]), change("b", &[Some(1.0)]), change("a", &[None, Some(1.0)])];
        let duplicate = || Err(AlterClientQuotasError::Duplicate);
        assert_eq!(alter(&mut image, twice, false), (vec![duplicate(), Ok(()), duplicate()], 1));
        assert_eq!(quotas(&image), [("b".to_owned(), vec![(QuotaKey::ProducerByteRate, 1.0)])]);
        let many = (0..=MAX_QUOTA_CHANGES).map(|user| change(&user.to_string(), &[Some(1.0)])).collect();
        let (outcomes, records) = alter(&mut image, many, false);
        assert!(records == 0 && outcomes.iter().all(|one| *one == Err(AlterClientQuotasError::TooMany)));
    }
}
