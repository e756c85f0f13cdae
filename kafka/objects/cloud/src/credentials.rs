// SPDX-License-Identifier: Apache-2.0
//! Reads the credentials of a store from a mounted Secret or from the environment, and the file with its CAs.
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::Path;

use odradek_objects::StoreErrorKind::InvalidConfig;
use odradek_objects::{Cloud, StoreConfig, StoreFailure};

/// The size limit of a Secret in Kubernetes.
const MAX_FILE_BYTES: u64 = 1 << 20;

pub(crate) const AZURE_ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
const AWS_SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
/// The name that Google's guides give to the same key in a Secret.
const GOOGLE_KEY_FILE: &str = "key.json";

/// The inputs of a client that can change while the process runs. The type has no `Debug` on purpose.
#[derive(PartialEq, Eq)]
pub(crate) struct Credentials {
    /// Settings of `object_store`, by the names of their environment variables.
    pub(crate) variables: BTreeMap<String, String>,
    /// The content of the CA file.
    pub(crate) authorities: Option<String>,
}

impl Credentials {
    /// Reads files, so it may block.
    pub(crate) fn read(config: &StoreConfig, cloud: Cloud) -> Result<Self, StoreFailure> {
        let prefix = match cloud {
            Cloud::S3 => "AWS_",
            Cloud::Google => "GOOGLE_",
            Cloud::Azure => "AZURE_",
        };
        let mut variables: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_owned())))
            .filter(|(name, value)| name.starts_with(prefix) && !value.is_empty())
            .collect();
        if let Some(directory) = &config.credentials_directory {
            // No identity from the environment may replace the Secret's, or mix with it. For S3 an access key takes
            // precedence anyway, so settings such as the region and the encryption can stay.
            variables.retain(|name, _| name == AZURE_ACCOUNT || (cloud == Cloud::S3 && !name.ends_with("_TOKEN")));
            variables.extend(read_secret(directory, cloud)?);
        }
        let authorities = config.ca_file.as_deref().map(|path| {
            read_file(path)?
                .ok_or_else(|| InvalidConfig.because(format!("the CA file {} is missing or empty", path.display())))
        });
        Ok(Self { variables, authorities: authorities.transpose()? })
    }

    /// The values that must not appear in any message.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let endings = ["_KEY", "_ACCESS_KEY_ID", "_KEY_BASE64", "_SECRET", "_TOKEN"];
        let secrets = self.variables.iter().filter(|(name, _)| endings.iter().any(|ending| name.ends_with(*ending)));
        secrets.map(|(_, value)| value.clone()).collect()
    }
}

/// Reads only known names. Other settings of `object_store` would let the author of a Secret send any file of the broker to
/// any server. An incomplete Secret is an error, because the library would silently use the identity of the machine instead.
fn read_secret(directory: &Path, cloud: Cloud) -> Result<BTreeMap<String, String>, StoreFailure> {
    let alternatives: &[&[&str]] = match cloud {
        Cloud::S3 => &[&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]],
        Cloud::Google => &[&[GOOGLE_KEY], &[GOOGLE_KEY_FILE]],
        Cloud::Azure => &[
            &["AZURE_STORAGE_ACCOUNT_KEY"],
            &["AZURE_STORAGE_SAS_TOKEN"],
            &["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"],
        ],
    };
    let optional = match cloud {
        Cloud::S3 => Some(AWS_SESSION_TOKEN),
        Cloud::Google => None,
        Cloud::Azure => Some(AZURE_ACCOUNT),
    };
    let mut values = BTreeMap::new();
    for name in alternatives.iter().flat_map(|names| names.iter().copied()).chain(optional) {
        let Some(value) = read_file(&directory.join(name))? else { continue };
        if cloud != Cloud::Google && !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err(InvalidConfig.because(format!("the credential {name} must be one line of ASCII text")));
        }
        values.insert(name.to_owned(), value);
    }
    if !alternatives.iter().any(|names| names.iter().all(|name| values.contains_key(*name))) {
        let needed: Vec<String> = alternatives.iter().map(|names| names.join(" and ")).collect();
        let (directory, needed) = (directory.display(), needed.join(", or "));
        return Err(InvalidConfig.because(format!("the credentials in {directory} are missing; provide {needed}")));
    }
    if let Some(key) = values.remove(GOOGLE_KEY_FILE) {
        values.entry(GOOGLE_KEY.to_owned()).or_insert(key);
    }
    Ok(values)
}

/// The text of a file without surrounding white space, or `None` if the file is missing or empty.
fn read_file(path: &Path) -> Result<Option<String>, StoreFailure> {
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text)) {
        Ok(length) if length as u64 > MAX_FILE_BYTES => {
            Err(InvalidConfig.because(format!("{} is larger than {MAX_FILE_BYTES} bytes", path.display())))
        }
        Ok(_) => Ok((!text.trim().is_empty()).then(|| text.trim().to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(InvalidConfig.because(format!("cannot read {}: {error}", path.display()))),
    }
}
