// SPDX-License-Identifier: Apache-2.0
//! The kinds of coordinators and their internal topics.

/// Internal topic with group metadata and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Internal topic with the state of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// Internal topic with the state of share partitions.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// The replication factor of [`MANAGED_TOPICS`], if there are enough brokers.
pub const MANAGED_REPLICATION_FACTOR: usize = 3;

/// Generates the enum and its lists from one table.
macro_rules! kinds {
    ($($kind:ident => $topic:ident,)*) => {
        /// Code for all kinds loops over [`Self::ALL`] and matches without a `_` arm, so the compiler finds it for a new kind.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum CoordinatorKind {
            $($kind,)*
        }

        /// The topics of all coordinators. The controller decides their replication factor.
        pub const MANAGED_TOPICS: [&str; [$($topic),*].len()] = [$($topic),*];

        impl CoordinatorKind {
            /// In the order of [`MANAGED_TOPICS`].
            pub const ALL: [Self; MANAGED_TOPICS.len()] = [$(Self::$kind),*];

            /// The topic whose partitions are the journals.
            pub const fn topic(self) -> &'static str {
                MANAGED_TOPICS[self as usize]
            }
        }
    };
}

kinds! {
    Group => OFFSETS_TOPIC,
    Transaction => TRANSACTIONS_TOPIC,
    Share => SHARE_STATE_TOPIC,
}
