// SPDX-License-Identifier: Apache-2.0
//! The entries with which an administrator changes a mirror, and the encrypted credentials in the metadata. A request that is
//! accepted survives its encoding, and credentials open only if their bytes are unchanged.

use arbitrary::{Result, Unstructured};
use odradek_security::mirror_request::{MirrorAction, MirrorRequest};
use odradek_security::source_credentials::CredentialKey;

use crate::edits::edit;

/// Valid requests, with one entry in each line.
const REQUESTS: [&str; 4] = [
    "action=create\nsource.bootstrap=kafka:9093\nsource.bootstrap=[::1]:1\nsource.tls=true\nsource.authentication=plain\n\
     topics.include=shop.*\ntopics.exclude=shop.tmp*\ngroups.include=*\nreuse=shop.orders\nbytes.per.second=1000\n\
     credentials.username=me\ncredentials.password=secret",
    "action=update\nid=AAAAAAAAAAAAAAAAAAAABw\nsource.bootstrap=kafka:9092\ntopics.include=*\npaused=true\nreplace.credentials=true",
    "action=failover\nforce=true\ntopic=orders\ntopic=invoices",
    "action=pause",
];

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let mut text = input.choose(&REQUESTS)?.as_bytes().to_vec();
    edit(input, &mut text)?;
    let text = String::from_utf8_lossy(&text);
    let Ok(request) = MirrorRequest::from_entries(text.lines().filter_map(|line| line.split_once('='))) else {
        return Ok(());
    };
    let entries = request.entries();
    let decoded = MirrorRequest::from_entries(entries.iter().map(|(name, value)| (*name, value.as_str())));
    assert_eq!(decoded.as_ref(), Ok(&request));

    let MirrorAction::Create { spec, credentials } = request.action else { return Ok(()) };
    let key = CredentialKey::derive(b"secret of the cluster");
    let sealed = key.seal(&credentials, &spec.source, [1; 16]);
    let mut edited = sealed.clone();
    edit(input, &mut edited)?;
    // No bytes stand for no credentials.
    if !edited.is_empty() {
        assert_eq!(key.open(&edited, &spec.source), (edited == sealed).then_some(credentials));
    }
    Ok(())
}
