// SPDX-License-Identifier: Apache-2.0
//! Tests of a partition with a real log.

mod compacted;
mod download;
mod following;
mod hand_over;
mod harness;
mod leading;
mod mirror_end;
mod mirroring;
mod readers;
mod real_disk;
mod replica;
mod tiered;
mod transactions;
