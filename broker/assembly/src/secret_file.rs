// SPDX-License-Identifier: Apache-2.0
//! Keeps a random secret in a file, for brokers whose configuration has no cluster secret. The credentials of mirrors are encrypted
//! with it, so it has to outlive the process. Only the broker's user can read the files that it creates.
use std::path::Path;

use odradek_disk::{Disk, DiskError, DiskErrorKind, read_small_file, write_file_durably};
use odradek_platform::clock::Random;

const SECRET_BYTES: usize = 32;

/// Reads the secret, or creates one if the file is missing or has the wrong size. With any other secret than before, mirrors ask
/// for their credentials again. A file that cannot be read is not replaced, since the error may pass. Blocks.
pub(crate) fn load_or_create(disk: &dyn Disk, path: &Path, random: &dyn Random) -> Result<Vec<u8>, DiskError> {
    let is_damaged = match read_small_file(disk, path, SECRET_BYTES) {
        Ok(Some(secret)) if secret.len() == SECRET_BYTES => return Ok(secret),
        Ok(secret) => secret.is_some(),
        Err(error) if error.kind == DiskErrorKind::TooLarge => true,
        Err(error) => return Err(error),
    };
    if is_damaged {
        tracing::warn!(path = %path.display(), "secret file is damaged; replacing it, so mirrors need their credentials again");
    }
    let secret = [random.bytes(), random.bytes()].concat();
    write_file_durably(disk, path, &secret)?;
    Ok(secret)
}
