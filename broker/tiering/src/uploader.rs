// SPDX-License-Identifier: Apache-2.0
//! Proves from its name alone that an object outside the lists contains the chain's records.
//!
//! A leader epoch is no such proof, because a copy of the cluster uses the same epochs for other records. So each leader draws a
//! random number when its epoch begins, and counts the ids of its objects up from there. The upper half of an id thus names the
//! *uploader*: one leader, in one epoch, in one process.
//!
//! An uploader continues the committed chain, and the stable records of its log never change. Suppose that its object 200-300 was
//! committed. Then all its objects that end at or below 300 contain the chain's records, even orphans and the inputs of merges.

use std::collections::BTreeMap;

use odradek_model::{ObjectName, Offset};

const UPLOADER_BITS: u64 = 0xffff_ffff_0000_0000;

/// The part of an id that all objects of one uploader share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Uploader(u64);

impl Uploader {
    /// The uploader of the object with this id.
    pub fn of(id: u64) -> Self {
        Self(id & UPLOADER_BITS)
    }

    /// An id that names this uploader, and is random otherwise.
    pub fn id_with(self, random: u64) -> u64 {
        self.0 | (random & !UPLOADER_BITS)
    }
}

/// For some uploaders of one generation, an offset up to which their objects are known to contain the chain's records.
#[derive(Debug, Default)]
pub struct ProvenUploaders(BTreeMap<Uploader, Offset>);

impl ProvenUploaders {
    /// Adds an object that is in the chain or [proven](Self::proves), and the object that it continues.
    pub fn add(&mut self, name: &ObjectName) {
        for (id, end) in [(name.id, name.end), (name.previous, name.base)] {
            if id != 0 {
                let known = self.0.entry(Uploader::of(id)).or_default();
                *known = end.max(*known);
            }
        }
    }

    /// Whether an object or a substitute of that generation contains the chain's records.
    pub fn proves(&self, name: &ObjectName) -> bool {
        self.0.get(&Uploader::of(name.id)).is_some_and(|end| name.end <= *end)
    }
}
