// SPDX-License-Identifier: Apache-2.0
//! Commands whose type determines the type of the reply.

use odradek_model::BrokerEpoch;
use odradek_security::acl::Acl;

use super::{
    AclError, AdvanceMirror, AllocateProducerIds, AllocateProducerIdsError, AlterBackup, AlterBucket,
    AlterClientQuotas, AlterClientQuotasError, AlterMirror, AlterMirrorError, AlterPartition, AlterPartitionReply,
    AlterReassignments, AlterScramCredentials, AlterScramCredentialsError, AlterSettings, AlterSettingsError,
    AlterTiered, BrokerStateError, CommandProgress, ControllerCommand, ControllerReply, CreateAcls, CreatePartitions,
    CreatePartitionsError, CreateTopicError, CreateTopics, CreatedTopic, DeleteAcls, DeleteTopicError, DeleteTopics,
    DeletedTopic, ElectLeaders, ElectLeadersError, MayStop, ProducerIdBlock, ReassignmentError, RegisterBroker,
    RegisterBrokerError, SettingsResource, StopVerdict, TopicReference, UnregisterBroker, UpdateFeatureLevel,
    UpdateFeatureLevelError,
};

/// A command of brokers and administrators.
pub trait TypedCommand: Into<ControllerCommand> {
    type Reply;

    /// The reply to a command of this type; `None` if it belongs to another type.
    fn reply(reply: ControllerReply) -> Option<Self::Reply>;
}

/// Reads the reply to a command of type `C`.
///
/// # Panics
/// If the reply belongs to a command of another type.
pub fn typed_reply<C: TypedCommand>(reply: ControllerReply) -> C::Reply {
    C::reply(reply).expect("the controller replies to a command with the reply of its kind")
}

macro_rules! typed_commands {
    ($($command:ident -> $kind:ident($reply:ty),)*) => {$(
        impl From<$command> for ControllerCommand {
            fn from(command: $command) -> Self {
                Self::$command(command)
            }
        }

        impl TypedCommand for $command {
            type Reply = $reply;

            fn reply(reply: ControllerReply) -> Option<$reply> {
                if let ControllerReply::$kind(reply) = reply { Some(reply) } else { None }
            }
        }
    )*};
}

typed_commands! {
    RegisterBroker -> RegisterBroker(Result<BrokerEpoch, RegisterBrokerError>),
    CreateTopics -> CreateTopics(Vec<(String, Result<CreatedTopic, CreateTopicError>)>),
    DeleteTopics -> DeleteTopics(Vec<(TopicReference, Result<DeletedTopic, DeleteTopicError>)>),
    AllocateProducerIds -> AllocateProducerIds(Result<ProducerIdBlock, AllocateProducerIdsError>),
    UnregisterBroker -> BrokerState(Result<CommandProgress, BrokerStateError>),
    AlterPartition -> AlterPartition(AlterPartitionReply),
    AlterTiered -> AlterTiered(()),
    AlterBucket -> AlterBucket(Result<(), &'static str>),
    AlterBackup -> AlterBackup(Result<CommandProgress, String>),
    AlterMirror -> AlterMirror(Result<CommandProgress, AlterMirrorError>),
    AdvanceMirror -> AdvanceMirror(Vec<Result<(), String>>),
    ElectLeaders -> ElectLeaders(Vec<((String, i32), Result<(), ElectLeadersError>)>),
    CreatePartitions -> CreatePartitions(Vec<(String, Result<(), CreatePartitionsError>)>),
    AlterSettings -> AlterSettings(Vec<(SettingsResource, Result<(), AlterSettingsError>)>),
    CreateAcls -> CreateAcls(Vec<Result<(), AclError>>),
    DeleteAcls -> DeleteAcls(Vec<Result<Vec<Acl>, AclError>>),
    AlterScramCredentials -> AlterScramCredentials(Vec<(String, Result<(), AlterScramCredentialsError>)>),
    AlterClientQuotas -> AlterClientQuotas(Vec<Result<(), AlterClientQuotasError>>),
    AlterReassignments -> AlterReassignments(Vec<Result<(), ReassignmentError>>),
    UpdateFeatureLevel -> UpdateFeatureLevel(Result<u32, UpdateFeatureLevelError>),
    MayStop -> MayStop(Option<StopVerdict>),
}
