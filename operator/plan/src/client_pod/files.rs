// SPDX-License-Identifier: Apache-2.0
//! Collects the volumes of a pod, and their mounts.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    DownwardAPIProjection, DownwardAPIVolumeFile, DownwardAPIVolumeSource, ProjectedVolumeSource, SecretProjection,
    SecretVolumeSource, Volume, VolumeMount, VolumeProjection,
};

use crate::cluster::build::stateful_set::{field, read_only};

/// Each mounted Secret is a folder in this one.
pub(crate) const SECRETS_FOLDER: &str = "/secrets";

#[derive(Default)]
pub(crate) struct Files {
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) mounts: Vec<VolumeMount>,
}

impl Files {
    /// Stores the texts in annotations, and returns the items that mount them.
    fn annotate(&mut self, texts: Vec<(&str, String)>) -> Vec<DownwardAPIVolumeFile> {
        let mut items = Vec::new();
        for (file, text) in texts {
            let annotation = format!("odradek.dev/{file}");
            let field_ref = Some(field(&format!("metadata.annotations['{annotation}']")));
            items.push(DownwardAPIVolumeFile { path: file.into(), field_ref, ..DownwardAPIVolumeFile::default() });
            self.annotations.insert(annotation, text);
        }
        items
    }

    pub(crate) fn add_texts(&mut self, volume: &str, folder: &str, texts: Vec<(&str, String)>) {
        let items = self.annotate(texts);
        let downward_api = Some(DownwardAPIVolumeSource { items: Some(items), default_mode: None });
        self.volumes.push(Volume { name: volume.into(), downward_api, ..Volume::default() });
        self.mounts.push(read_only(volume, folder));
    }

    /// Mounts a Secret in which the texts replace the files of the same names: the kubelet lets the last source win.
    pub(crate) fn add_secret_with_texts(&mut self, volume: &str, name: &str, texts: Vec<(&str, String)>) {
        let secret = Some(SecretProjection { name: name.into(), ..SecretProjection::default() });
        let downward_api = Some(DownwardAPIProjection { items: Some(self.annotate(texts)) });
        let sources = vec![
            VolumeProjection { secret, ..VolumeProjection::default() },
            VolumeProjection { downward_api, ..VolumeProjection::default() },
        ];
        self.add_projected(volume, &format!("{SECRETS_FOLDER}/{name}"), sources);
    }

    pub(crate) fn add_projected(&mut self, volume: &str, folder: &str, sources: Vec<VolumeProjection>) {
        let projected = Some(ProjectedVolumeSource { sources: Some(sources), ..ProjectedVolumeSource::default() });
        self.volumes.push(Volume { name: volume.into(), projected, ..Volume::default() });
        self.mounts.push(read_only(volume, folder));
    }

    pub(crate) fn add_secret(&mut self, volume: &str, name: &str, source: SecretVolumeSource) {
        let secret = Some(SecretVolumeSource { secret_name: Some(name.into()), ..source });
        self.volumes.push(Volume { name: volume.into(), secret, ..Volume::default() });
        self.mounts.push(read_only(volume, &format!("{SECRETS_FOLDER}/{name}")));
    }
}
