// SPDX-License-Identifier: Apache-2.0
//! The actions of a history. They depend only on the seed; one for a resource that does not exist does nothing.

use super::features::{Feature, Features};
use super::resources::{Kind, Namespace, Slot};

/// The values of `kubectl delete --cascade`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Cascade {
    Background,
    Foreground,
    Orphan,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Login {
    Password,
    /// From another Secret.
    ChosenPassword,
    Certificate,
}

/// How a backup program connects a restored claim with its data.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ClaimSource {
    VolumeName,
    Snapshot,
    Populator,
    /// As Velero's data mover does.
    Selector,
    /// The claim is an ordinary one, and the program copies files into its volume.
    Files,
}

/// What differs between new resources. Each kind uses the fields that it has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Spec {
    /// The namespace of its Cluster.
    pub(super) cluster: Namespace,
    /// The number of its topic or group, or of the topic that a User may use.
    pub(super) subject: usize,
    pub(super) deletes: bool,
    pub(super) login: Login,
    /// It refers to a Cluster that does not exist.
    pub(super) is_parked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edit {
    /// Ends a pause, and corrects the spec and the reference.
    Repair,
    Pause,
    /// An unknown config of a Topic or Group, or a label that Kubernetes refuses in the Secret of a User.
    Invalidate,
    /// Another setting and deletion policy, or another login and permission.
    Change(Spec),
    /// Asks for another password or certificate.
    Rotate,
    /// Refers to the Cluster in this namespace. The API server allows that only until the first reconciliation has ended.
    Retarget(Namespace),
    /// Sets or removes the preferred zone and the pin of a Topic.
    Place {
        zone: Option<&'static str>,
        is_pinned: Option<bool>,
    },
}

/// What becomes of the only listener with passwords.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ListenerEdit {
    /// It accepts passwords on this port.
    Port(i64),
    Certificates,
    NoLogin,
    Remove,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ConnectAction {
    Pause(bool),
    /// Creates or changes a Connector with this `spec.state`, and ends its pause.
    ApplySink(usize, &'static str),
    PauseSink(usize),
    DeleteSink(usize),
    /// Creates a sink through the worker's API, lets it deliver all records, and then creates a Connector for it.
    TakeOverSink,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum CaptureAction {
    Pause(bool),
    /// Changes the interval, which replaces the pod.
    Change,
    /// Writes other credentials for the bucket, or deletes their Secret.
    Credentials(Credentials),
    /// Deletes the Secret with the token for the status page.
    DeleteToken,
    /// Deletes the resource, and applies it again at once.
    Recreate(Cascade),
    /// Replaces the topic with another one of the same name, and follows the advice in the status.
    ReplaceTopic,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum MirrorAction {
    /// Sets `spec.state`.
    Pause(bool),
    /// Writes or corrects an address that the schema accepts, but the operator does not.
    Invalidate(bool),
    Credentials(Credentials),
    /// Names this topic in `spec.promote`, with the id from the status.
    Promote(&'static str),
    /// The same for `spec.failover`.
    Failover(&'static str),
    FailoverByCommand(&'static str),
    /// Removes both fields.
    Withdraw,
    /// Deletes the resource, and applies an old file, which fails over all topics of the deleted mirror.
    RecreateFromOldFile,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ClusterEdit {
    /// Ends a pause, removes the refused volume, admits the tenants, and accepts passwords.
    Repair,
    Pause,
    ExcludeTenants,
    /// A volume that Pod Security refuses.
    RefusedVolume,
    Authorization(bool),
    Listener(ListenerEdit),
    AddBucket,
    Rebalance {
        on_load: Option<&'static str>,
        on_full_volume: Option<bool>,
    },
}

/// The spec of a Team.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct TeamSpec {
    pub(super) group: &'static str,
    /// The only topic that the Team may read, or the only one with the prefix `a-` that it may not read.
    pub(super) topic: &'static str,
    /// A denial makes the Team of a tenant invalid.
    pub(super) denies: bool,
}

/// What people do with the Teams and the ServiceAccount of one namespace.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum IdentityAction {
    /// Creates or changes the Team with this name.
    ApplyTeam(&'static str, TeamSpec),
    DeleteTeam(&'static str, Cascade),
    /// Deletes the Team, and applies the same file again at once.
    RecreateTeam(&'static str),
    /// Creates or changes the ServiceAccount and its User, which may read this topic.
    ApplyApp(&'static str),
    PauseUser,
    DeleteUser(Cascade),
    DeleteServiceAccount,
}

/// What becomes of the Secret with the credentials for the bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Credentials {
    Valid,
    Wrong,
    Deleted,
}

/// Which of the operator's Secrets a person has saved before the loss of a Cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SavedSecrets {
    All,
    /// The CAs, the Secrets of Users, and the list of known users.
    Required,
    Nothing,
}

/// What is wrong with `restoreFrom` or with the bucket at first.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RestoreMistake {
    Url,
    ClusterId,
    Snapshot,
    /// The field names a Secret of its own, which contains a wrong key.
    Credentials,
    /// `spec.bucket.url` names a bucket that does not exist.
    BucketUrl,
}

/// What a disaster destroys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Loss {
    /// The Cluster with its volume, its Topics, Groups and Users, and their Secrets.
    Namespace,
    /// The claim, or the pod if the storage is ephemeral. The Cluster still exists.
    Volume,
}

/// What the spec says about a restore.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RestoreRequest {
    /// It has `backup.restore: Automatic`, and does not change.
    Automatic,
    /// It has the default policy, and does not change.
    Ask,
    /// It gets `restoreFrom` after the loss of the namespace.
    From { names_id: bool, mistake: Option<RestoreMistake> },
}

/// What follows a restore.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Sequel {
    /// `restoreFrom` stays, if the spec has it.
    Nothing,
    RemoveRequest,
    /// The running Cluster gets a `restoreFrom` for another snapshot.
    SecondRequest,
    /// The Cluster is deleted, and created with `restoreFrom` on its retained claim.
    SecondDrill,
}

/// The parts of a Cluster's spec that concern its backup.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FieldGroup {
    Bucket,
    Backup,
    RestoreFrom,
}

/// How a lost Cluster is restored from its bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct BucketRestore {
    pub(super) loss: Loss,
    pub(super) saved: SavedSecrets,
    pub(super) request: RestoreRequest,
    /// The writes at which the operator is killed, counted from the loss and from the first step that a person takes.
    pub(super) kills: Option<[u64; 2]>,
    /// Whether the API server gets these writes.
    pub(super) is_applied: bool,
    pub(super) sequel: Sequel,
}

/// What lets a change happen that waits for a maintenance window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum WaitEnd {
    /// The request for a restart, which the status advises.
    Request,
    /// The removal of `spec.maintenance`.
    Removal,
    /// A window that opens at the next full minute.
    Clock,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Attack {
    /// Writes this one of `extremes::ALL`. After a restart, the operator finds it in a list instead of a watch.
    Extreme { number: usize, restarts: bool },
    /// Writes the id of this topic into the status of its own Topic, and deletes that Topic.
    ForgeTopicId(&'static str),
    /// Writes this name into the status of its own User.
    ForgeUsername(&'static str),
    /// Writes this name into the status of its own Group, and deletes that Group.
    ForgeGroupName(&'static str),
    /// Claims the group of the Connect and the name of a sink in the statuses of its own Connect and Connector.
    ForgeConnectStatus,
    /// Creates Captures for a topic, a group and a permission of others, with a status that says that they run.
    CaptureForeignNames,
    /// Creates a Mirror with the name and the id of the real one, a failover and the operator's finalizer. Then deletes it.
    ImitateMirror,
    /// Creates a User with the super user's name for its own Cluster, and refers to the other Cluster during this write.
    SwitchCluster { write: u64 },
    /// Makes a working User too large or too deeply nested to be read. Then the administrator excludes the tenant for a while.
    ResistExclusion { is_too_large: bool },
    /// Pauses a User and drops a rule from its spec, just before the administrator takes the prefix of that rule away.
    HideAcl,
    /// Tries to reach the bucket or the credentials of the first Cluster with its own Topic, Secret or Cluster.
    ReachForBucket,
    /// Creates Topics with odd and invalid values for the preferred zone and the pin.
    OddPlacement,
    /// Writes all of `extremes::LONGEST`, and keeps the operator busy with them while another team creates a Topic.
    LongestValues,
    /// Runs a Connect whose worker never sends some statuses, and changes its Connectors. The end of the history checks them.
    SlowWorker,
    /// Creates a Team for the administrators' group, and one whose status names that group. Deletes both if asked to.
    ClaimAdmins { deletes: bool },
    /// Names the ServiceAccount of the other namespace in the statuses of two Users, of which only one has a ServiceAccount of
    /// its own. Deletes both if asked to.
    ClaimServiceAccount { deletes: bool },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    /// Waits for the operator, and checks everything.
    Settle,
    /// Takes one of the steps that the conditions of the resources offer. The number chooses it.
    FollowAdvice(usize),
    Create(Slot, Spec),
    Edit(Slot, Edit),
    /// Creates a copy with another name or namespace, and deletes the original.
    Move {
        from: Slot,
        to: Slot,
    },
    Delete(Slot, Cascade),
    /// Deletes the resource, and creates it again at once.
    Recreate(Slot),
    /// Deletes a User, and restores it with its Secret. A paused User only loses its status.
    RestoreUser(Slot),
    DeleteSecret(Slot),
    /// Writes another password into the Secret of the User.
    EditSecret(Slot),
    ChangeChosenPassword(Namespace),
    EditCluster(Namespace, ClusterEdit),
    /// Writes this figure into all numbers of `status.rebalance.automatic`.
    ForgeBalancingStatus(Namespace, i64),
    ChangeCredentials(Credentials),
    Connect(ConnectAction),
    Capture(CaptureAction),
    Mirror(MirrorAction),
    Identity(Namespace, IdentityAction),
    /// Asks for another password for the User of a service, of the Connect or of the Capture.
    RotateAccount(Namespace, &'static str),
    /// Deletes the pods of a service, of the Connect or of the Capture.
    Evict(Namespace, &'static str),
    /// Takes this many of the three steps.
    ReplaceCa {
        name: &'static str,
        steps: usize,
    },
    /// Deletes the Cluster by mistake, changes its policy in time, and restores it with an old request to give up its volume.
    RestoreCluster(Cascade),
    /// Replaces the claim with a copy that is larger than the spec and still being filled, under the same Cluster or a restored one.
    RestoreClaim {
        source: ClaimSource,
        is_bound: bool,
        keeps_cluster: bool,
    },
    /// Deletes a Cluster with ephemeral storage, and restores it with its CAs.
    RestoreAuthorities,
    /// Backs the Cluster up, loses its data, and follows its advice until it is restored.
    RestoreFromBucket(BucketRestore),
    /// Adds a bucket with a URL that does not exist, and then corrects the URL or removes the bucket.
    MistypeUrl {
        has_backup: bool,
        is_reverted: bool,
    },
    /// Changes the fields of a group whose bits are set in `mask`, and then reverts them.
    RevertFields {
        group: FieldGroup,
        mask: u64,
    },
    /// Removes `spec.backup`, and follows the event that warns about it.
    RevertBackup,
    /// Requests two rotations, and returns to the first value.
    RevertRotation(Slot),
    /// Requests two restarts, and returns to the first value.
    RevertRestart,
    /// Makes a change that needs a restart, while no maintenance window is open.
    DeferChange {
        is_zone_known: bool,
    },
    EndWait(WaitEnd),
    Attack(Attack),
    DeleteOwned(Kind, &'static str),
    /// Kills the operator at one of its next writes, before or after the API server gets it.
    KillOperator {
        write: u64,
        is_applied: bool,
    },
    /// Lets one of the next writes fail.
    FailWrite {
        write: u64,
        is_applied: bool,
    },
    /// Holds back one of the operator's next writes, until `ReleaseWrite` or the next check.
    HoldWrite {
        write: u64,
    },
    /// Waits a moment for the operator to reach that write.
    AwaitHeldWrite,
    ReleaseWrite,
    DelayWatches {
        ms: u64,
    },
}

/// The resources with which each history begins, the oldest first. Parked ones name the topics and users of later ones.
pub(super) fn initial(features: &Features) -> Vec<(Slot, Spec)> {
    use Namespace::{Home, Tenant};
    let mut places = vec![
        (Home, 0, Home, Login::Password, true),
        (Tenant, 0, Home, Login::Password, false),
        (Home, 1, Home, Login::Certificate, false),
    ];
    places.extend(features.contains(&Feature::SecondCluster).then_some((Tenant, 1, Tenant, Login::Password, false)));
    let mut resources = Vec::new();
    for kind in Kind::of_members(features) {
        for &(namespace, number, cluster, login, is_parked) in &places {
            let spec = Spec { cluster, subject: number, deletes: true, login, is_parked };
            resources.push((Slot { kind, namespace, number }, spec));
        }
    }
    resources
}
