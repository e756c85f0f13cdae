// SPDX-License-Identifier: Apache-2.0
//! The object store for Amazon S3 and compatible servers, Google Cloud Storage and Azure Blob Storage.
