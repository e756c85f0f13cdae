// SPDX-License-Identifier: Apache-2.0
//! What programs such as Spark do to a table. Their snapshots contain no position.
use std::collections::BTreeMap;

use odradek_capture_columns::merge_parquet;
use odradek_capture_iceberg::{
    Catalog as _, Content, DataFile, Entry, Environment as _, MAIN_BRANCH, ManifestWriter, Reference, Snapshot, Status,
    Update, encode_manifest_list,
};

use crate::world::{NAME, TODAY, World};

pub(crate) struct OtherProgram<'a>(pub(crate) &'a World);

impl OtherProgram<'_> {
    async fn update(&self, updates: &[Update]) {
        self.0.network.commit(NAME, &[], updates).await.unwrap();
    }

    fn new_key(&self, extension: &str) -> String {
        format!("orders/other/{}.{extension}", self.0.clock.random())
    }

    /// Adds a snapshot with one manifest of these files. A manifest of deletes is added to the current ones.
    async fn commit(&self, branch: &str, files: Vec<DataFile>, has_deletes: bool) -> i64 {
        let (metadata, storage) = (self.0.metadata().await, &self.0.storage);
        let (manifest_key, list_key) = (self.new_key("avro"), self.new_key("avro"));
        let (snapshot_id, sequence_number) = ((self.0.clock.random() >> 1) as i64, metadata.last_sequence_number + 1);
        let snapshot = Snapshot {
            snapshot_id,
            sequence_number,
            parent_snapshot_id: metadata.refs.get(branch).map(|one| one.snapshot_id).or(metadata.current_snapshot_id),
            timestamp_ms: self.0.clock.now_ms(),
            manifest_list: storage.url_of(&list_key).replace("s3:", "s3a:"),
            ..Snapshot::default()
        };
        let mut writer = ManifestWriter::new(&metadata, &snapshot);
        for mut file in files {
            file.path = file.path.replace("s3:", "s3a:");
            writer.push(&Entry {
                status: Status::Added,
                snapshot_id,
                sequence_number,
                file_sequence_number: None,
                file,
            });
        }
        let (mut manifest, content) = writer.finish(storage.url_of(&manifest_key));
        manifest.has_deletes = has_deletes;
        let mut manifests = vec![manifest];
        if has_deletes {
            manifests.extend(storage.read_manifest_list(metadata.current_snapshot().unwrap()).await.unwrap());
        }
        storage.store.put(&manifest_key, vec![content]).await.unwrap();
        storage.store.put(&list_key, vec![encode_manifest_list(&snapshot, &manifests)]).await.unwrap();
        let reference = Reference::branch(snapshot_id);
        self.update(&[
            Update::AddSnapshot { snapshot },
            Update::SetSnapshotRef { ref_name: branch.to_owned(), reference },
        ])
        .await;
        snapshot_id
    }

    pub(crate) async fn rewrite_manifests(&self, branch: &str) -> i64 {
        self.commit(branch, self.0.data_files().await, false).await
    }

    /// Replaces all data files with one of its own, and returns the key of that file.
    pub(crate) async fn compact(&self) -> String {
        let (metadata, storage, mut contents) = (self.0.metadata().await, &self.0.storage, Vec::new());
        for file in self.0.data_files().await {
            contents.push(storage.store.get(storage.key_of(&file.path).unwrap(), usize::MAX).await.unwrap());
        }
        let merged = merge_parquet(metadata.schema(), metadata.last_column_id, &contents).unwrap();
        let key = self.new_key("parquet");
        storage.store.put(&key, vec![merged.bytes.clone()]).await.unwrap();
        self.commit(MAIN_BRANCH, vec![DataFile::parquet(storage.url_of(&key), TODAY, &merged)], false).await;
        key
    }

    pub(crate) async fn delete_oldest_file(&self) {
        let mut files = self.0.data_files().await;
        files.pop();
        self.commit(MAIN_BRANCH, files, false).await;
    }

    /// Adds a delete file to the partition of today. The capture never reads its content.
    pub(crate) async fn delete_rows(&self) {
        let mut file = self.0.data_files().await.into_iter().find(|file| file.day == Some(TODAY)).unwrap();
        file.path = self.0.storage.url_of(&self.new_key("parquet"));
        self.commit(MAIN_BRANCH, vec![file], true).await;
    }

    /// Adds a file of equality deletes, whose content the capture never reads.
    pub(crate) async fn delete_by_value(&self) {
        let mut file = self.0.data_files().await.remove(0);
        (file.path, file.content) = (self.0.storage.url_of(&self.new_key("parquet")), Content::EqualityDeletes);
        self.commit(MAIN_BRANCH, vec![file], true).await;
    }

    pub(crate) async fn current(&self) -> i64 {
        self.0.metadata().await.current_snapshot_id.unwrap()
    }

    pub(crate) async fn roll_back(&self, id: i64) {
        self.update(&[Update::SetSnapshotRef { ref_name: MAIN_BRANCH.to_owned(), reference: Reference::branch(id) }])
            .await;
    }

    pub(crate) async fn tag(&self, id: i64) {
        let reference = Reference { kind: "tag".to_owned(), ..Reference::branch(id) };
        self.update(&[Update::SetSnapshotRef { ref_name: "audit".to_owned(), reference }]).await;
    }

    /// Removes all snapshots but the current one, and deletes their files.
    pub(crate) async fn expire(&self) {
        let (before, current) = (self.0.used_keys().await, self.current().await);
        let ids = self.0.metadata().await.snapshots.into_iter().map(|snapshot| snapshot.snapshot_id);
        self.update(&[Update::RemoveSnapshots { snapshot_ids: ids.filter(|id| *id != current).collect() }]).await;
        let unused: Vec<String> = before.difference(&self.0.used_keys().await).cloned().collect();
        self.0.storage.store.delete(&unused).await.unwrap();
    }

    pub(crate) async fn set_property(&self, key: &str, value: &str) {
        self.update(&[Update::SetProperties { updates: BTreeMap::from([(key.to_owned(), value.to_owned())]) }]).await;
    }
}
