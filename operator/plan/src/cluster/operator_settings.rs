// SPDX-License-Identifier: Apache-2.0
//! The settings of the operator itself that affect its decisions.

use super::omitted::OmittedKinds;

/// The public repository of the workers' image.
pub const KAFKA_REPOSITORY: &str = "apache/kafka";
/// The tag of the workers' image: the version that the tests run.
const KAFKA_VERSION: &str = "4.3.1";

/// What the operator itself is configured with. Each repository may end in `@` and the digest of its default tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorSettings {
    /// Version of the operator: the newest one that brokers can have.
    pub version: String,
    /// Repository of the brokers' image, without a tag.
    pub repository: String,
    /// Repository of the image with the command `odradek`, which runs the HTTP services, without a tag.
    pub console_repository: String,
    /// Repository of the image of Connect workers, without a tag.
    pub connect_repository: String,
    /// Pull policy of new images; `None` for the default of Kubernetes.
    pub pull_policy: Option<String>,
    /// Namespace of the operator, from which the private listener is reachable.
    pub namespace: String,
    /// Whether the API server assigns the user ids of pods, and refuses others, as OpenShift does.
    pub assigns_users: bool,
    /// The kinds of objects that the operator does not write.
    pub omitted: OmittedKinds,
}

impl OperatorSettings {
    /// The image of brokers with this version. A digest identifies only the image of the operator's own version.
    pub(crate) fn broker_image(&self, version: &str) -> String {
        let repository =
            if version == self.version { self.repository.as_str() } else { repository_of(&self.repository) };
        with_tag(repository, version)
    }

    /// The image with the command `odradek`.
    pub(crate) fn console_image(&self) -> String {
        with_tag(&self.console_repository, &self.version)
    }

    /// The image of a new Connect without `spec.image`.
    pub(crate) fn connect_image(&self) -> String {
        with_tag(&self.connect_repository, KAFKA_VERSION)
    }

    /// Whether this operator or an earlier one may have chosen this image for workers.
    pub(crate) fn is_connect_image(&self, image: &str) -> bool {
        [KAFKA_REPOSITORY, repository_of(&self.connect_repository)].contains(&repository_of(image))
    }
}

fn with_tag(repository: &str, tag: &str) -> String {
    match repository.split_once('@') {
        Some((name, digest)) => format!("{name}:{tag}@{digest}"),
        None => format!("{repository}:{tag}"),
    }
}

/// Removes the tag and the digest. A colon before a slash belongs to the registry's port.
fn repository_of(image: &str) -> &str {
    let tagged = image.split_once('@').map_or(image, |(tagged, _)| tagged);
    tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(tagged, |(name, _)| name)
}

#[cfg(test)]
impl OperatorSettings {
    /// The settings of the unit tests of this crate.
    pub(crate) fn for_tests() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").into(),
            repository: "r".into(),
            console_repository: "localhost/odradek".into(),
            connect_repository: "apache/kafka".into(),
            pull_policy: None,
            namespace: "o".into(),
            assigns_users: false,
            omitted: OmittedKinds::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_have_the_configured_registry_and_digest() {
        let settings = OperatorSettings {
            version: "0.2.0".into(),
            repository: "mirror:5000/broker@sha256:a".into(),
            console_repository: "mirror:5000/odradek@sha256:b".into(),
            connect_repository: "mirror:5000/kafka".into(),
            ..OperatorSettings::for_tests()
        };
        assert_eq!(settings.broker_image("0.2.0"), "mirror:5000/broker:0.2.0@sha256:a");
        assert_eq!(settings.broker_image("0.1.0"), "mirror:5000/broker:0.1.0");
        assert_eq!(settings.console_image(), "mirror:5000/odradek:0.2.0@sha256:b");
        assert_eq!(settings.connect_image(), format!("mirror:5000/kafka:{KAFKA_VERSION}"));
        let images = ["apache/kafka:1", "mirror:5000/kafka:1@sha256:c", "mirror:5000/other:1"];
        assert_eq!(images.map(|image| settings.is_connect_image(image)), [true, true, false]);
    }
}
