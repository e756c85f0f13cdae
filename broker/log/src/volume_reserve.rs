// SPDX-License-Identifier: Apache-2.0
//! Space on the volume that records never use. Without it, topics could not be deleted or changed once clients have
//! filled the volume, since the metadata log is on the same one.

use odradek_disk::{Disk, DiskError, DiskOperation};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum size of the reserve: several times the metadata log of 100,000 partitions, with its snapshot.
const MAX_RESERVE_BYTES: u64 = 64 << 20;
/// Part of the volume that the reserve takes at most.
const RESERVE_FRACTION: u64 = 16;
/// Bytes that are written at most before the free space is measured again.
const MEASURE_INTERVAL_BYTES: u64 = 64 << 20;

/// The reserve of a volume, shared by logs in one data folder.
#[derive(Debug)]
pub struct VolumeReserve {
    path: PathBuf,
    /// The part of the full reserve that these logs leave free.
    divisor: u64,
    /// Bytes that may be written before the free space is measured again.
    unmeasured_bytes: AtomicU64,
}

impl VolumeReserve {
    /// The reserve of the volume with this existing folder: a sixteenth, and at most 64 MiB.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_path_buf(), divisor: 1, unmeasured_bytes: AtomicU64::new(0) }
    }

    /// The smaller reserve of `__consumer_offsets`: offset commits must succeed when other logs are full.
    pub fn for_offsets(path: &Path) -> Self {
        Self { divisor: 4, ..Self::new(path) }
    }

    /// Checks that the volume has space for `bytes` of records beside the reserve. Asks the file system only now and
    /// then, unless the volume is nearly full.
    ///
    /// # Errors
    /// [`DiskErrorKind::NoSpace`](odradek_disk::DiskErrorKind::NoSpace), as if the volume was full.
    pub fn check(&self, disk: &dyn Disk, file: &Path, bytes: u64) -> Result<(), DiskError> {
        let take = |left: u64| left.checked_sub(bytes);
        if self.unmeasured_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
            return Ok(());
        }
        let reserved_bytes = (disk.total_bytes(&self.path)? / RESERVE_FRACTION).min(MAX_RESERVE_BYTES) / self.divisor;
        let usable = disk.free_bytes(&self.path)?.saturating_sub(reserved_bytes);
        let Some(left) = usable.checked_sub(bytes) else {
            let reason = format!("the last {} MiB of the volume are for metadata", reserved_bytes >> 20);
            let error = io::Error::new(io::ErrorKind::StorageFull, reason);
            return Err(DiskError::new(DiskOperation::Write, file, error));
        };
        // Half of it: other files grow too, and several threads may measure at once.
        self.unmeasured_bytes.store((left / 2).min(MEASURE_INTERVAL_BYTES), Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use odradek_disk::{OpenMode, SimulatedDisk};

    #[test]
    fn records_fill_the_volume_up_to_the_reserve() {
        let disk = SimulatedDisk::new(1);
        let folder = Path::new("/data");
        disk.create_dir_all(folder).expect("created");
        disk.set_capacity(Some(16 << 20));
        let reserve = VolumeReserve::new(folder);
        let file = disk.open(&folder.join("a"), OpenMode::Create).expect("opened");
        let mut written = 0;
        let refused = loop {
            if let Err(error) = reserve.check(&disk, folder, 100 << 10) {
                break error;
            }
            file.write_at(&vec![1; 100 << 10], written).expect("there is space");
            written += 100 << 10;
        };
        assert!(refused.is_no_space(), "{refused}");
        assert!((15 << 20) - written < 100 << 10, "{written} bytes");
        disk.set_capacity(Some(32 << 20));
        reserve.check(&disk, folder, 100 << 10).expect("the volume was enlarged");
    }
}
