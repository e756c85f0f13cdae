// SPDX-License-Identifier: Apache-2.0
//! Two threads of which one runs at a time, and a disk that may switch between them before each call. A seed determines
//! all switches.

use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use odradek_disk::{DirEntry, Disk, DiskError, DiskFile, DiskLock, OpenMode, SimulatedDisk};

/// A xorshift generator.
#[derive(Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// A number from 0 to `bound - 1`.
    pub(crate) fn below(&mut self, bound: i64) -> i64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as i64 % bound
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as i64) as usize]
    }
}

#[derive(Debug)]
struct Schedule {
    is_readers_turn: bool,
    /// Whether both threads run.
    is_interleaved: bool,
    /// Calls of the running thread until the next switch.
    calls_left: i64,
    random: Random,
}

/// Decides whether the writer or the reader runs.
#[derive(Debug)]
pub(crate) struct Scheduler {
    schedule: Mutex<Schedule>,
    switched: Condvar,
}

/// Lets the other thread run alone once this one has ended, also by a panic.
struct Running<'a>(&'a Scheduler);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.schedule.lock().expect("no panic while it is locked").is_interleaved = false;
        self.0.switched.notify_all();
    }
}

impl Scheduler {
    pub(crate) fn new(random: Random) -> Self {
        let schedule = Schedule { is_readers_turn: false, is_interleaved: false, calls_left: 0, random };
        Self { schedule: Mutex::new(schedule), switched: Condvar::new() }
    }

    /// Runs both until they end. Returns the result of the reader.
    pub(crate) fn run<T: Send>(&self, writer: impl FnOnce(), reader: impl FnOnce() -> T + Send) -> T {
        self.schedule.lock().expect("no panic while it is locked").is_interleaved = true;
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| {
                let _running = Running(self);
                self.wait_for_turn(true);
                reader()
            });
            let running = Running(self);
            writer();
            drop(running);
            reading.join().expect("the reader does not panic")
        })
    }

    /// Whether neither thread has ended.
    pub(crate) fn is_interleaved(&self) -> bool {
        self.schedule.lock().expect("no panic while it is locked").is_interleaved
    }

    /// A point at which the other thread may run: for a few calls, or the writer for several whole changes.
    pub(crate) fn may_switch(&self) {
        let mut schedule = self.schedule.lock().expect("no panic while it is locked");
        schedule.calls_left -= 1;
        if schedule.calls_left > 0 || !schedule.is_interleaved {
            return;
        }
        let is_reader = schedule.is_readers_turn;
        let most = if is_reader { schedule.random.pick(&[3, 30, 150]) } else { schedule.random.pick(&[3, 10, 40]) };
        schedule.calls_left = 1 + schedule.random.below(most);
        schedule.is_readers_turn = !is_reader;
        drop(schedule);
        self.switched.notify_all();
        self.wait_for_turn(is_reader);
    }

    fn wait_for_turn(&self, is_reader: bool) {
        let schedule = self.schedule.lock().expect("no panic while it is locked");
        let is_waiting = |schedule: &mut Schedule| schedule.is_interleaved && schedule.is_readers_turn != is_reader;
        drop(self.switched.wait_while(schedule, is_waiting));
    }
}

/// A disk or a file before whose calls the scheduler may switch.
#[derive(Debug)]
pub(crate) struct Interleaved<T>(pub(crate) T, pub(crate) Arc<Scheduler>);

impl<T> Interleaved<T> {
    fn call(&self) -> &T {
        self.1.may_switch();
        &self.0
    }
}

impl Disk for Interleaved<SimulatedDisk> {
    fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.call().create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.call().list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        Ok(Arc::new(Interleaved(self.call().open(path, mode)?, Arc::clone(&self.1))))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.call().rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.call().remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.call().remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.call().sync_dir(dir)
    }

    fn file_len(&self, path: &Path) -> Result<Option<u64>, DiskError> {
        self.call().file_len(path)
    }

    fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        self.call().exists(path)
    }

    fn free_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.call().free_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> Result<u64, DiskError> {
        self.call().total_bytes(path)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, DiskError> {
        self.call().lock(path)
    }
}

impl DiskFile for Interleaved<Arc<dyn DiskFile>> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        self.call().read_at(buffer, offset)
    }

    fn read_append(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<usize, DiskError> {
        self.call().read_append(buffer, len, offset)
    }

    fn read_cached(&self, buffer: &mut Vec<u8>, len: usize, offset: u64) -> Result<Option<usize>, DiskError> {
        self.call().read_cached(buffer, len, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.call().write_at(bytes, offset)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.call().truncate(len)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.call().sync()
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.call().len()
    }
}
