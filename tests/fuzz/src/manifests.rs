// SPDX-License-Identifier: Apache-2.0
//! The manifest lists and manifests of Iceberg tables, which other programs may write. A list that is accepted means the same
//! after the capture has written it again.

use arbitrary::{Result, Unstructured};
use odradek_capture_iceberg::{Manifest, Snapshot, encode_manifest_list, parse_manifest, parse_manifest_list};

use crate::edits::edit;

/// Spark has written these. They are not compressed, so edits reach their records.
const LIST: &[u8] = include_bytes!("../../../services/capture/iceberg/tests/iceberg/spark/list.avro");
const MANIFEST: &[u8] = include_bytes!("../../../services/capture/iceberg/tests/iceberg/spark/manifest.avro");

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let mut file = if input.arbitrary()? { LIST } else { MANIFEST }.to_vec();
    edit(input, &mut file)?;
    if let Ok(list) = parse_manifest_list("list", file.clone().into()) {
        let written = encode_manifest_list(&Snapshot::default(), &list);
        assert_eq!(parse_manifest_list("list", written), Ok(list));
    }
    let size = file.len();
    if let Ok(entries) = parse_manifest(&Manifest::default(), file.into()) {
        assert!(entries.flatten().count() <= size, "each entry takes at least one byte");
    }
    Ok(())
}
