// SPDX-License-Identifier: Apache-2.0
package suite;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static suite.DevCluster.await;

import java.io.IOException;
import java.nio.file.Files;
import java.util.*;
import java.util.function.Supplier;
import java.util.stream.*;
import kafka.server.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.DescribeConfigsRequestData;
import org.apache.kafka.common.message.ListOffsetsRequestData.*;
import org.apache.kafka.common.message.ListOffsetsResponseData.ListOffsetsPartitionResponse;
import org.apache.kafka.common.message.MetadataResponseData.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.metadata.*;
import org.apache.kafka.server.authorizer.*;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** Kafka's tests look into their brokers, mostly to wait for metadata. This class gets the answers by requests to one of ours. */
public final class RemoteBroker {
    private final DevCluster cluster;
    private final int id;
    private final Map<String, String> ownSettings;
    private KafkaConfig config;

    public RemoteBroker(DevCluster cluster, int id, Map<String, String> ownSettings) {
        this.cluster = cluster;
        this.id = id;
        this.ownSettings = ownSettings;
    }

    public BrokerServer asBroker() {
        Stub cache = metadataCache();
        Stub logs = new Stub().returns("liveLogDirs", List.of()).on("getLog", call -> log(call[0]))
            .returns("producerStateManagerConfig", new Stub().on("producerIdExpirationMs",
                call -> Integer.valueOf(describe("producer.id.expiration.ms"))));
        String protocols = cluster.settings.getOrDefault("group.coordinator.rebalance.protocols", "consumer");
        return server()
            .runs("startup", () -> cluster.startBroker(id))
            .runs("shutdown", () -> cluster.stopBroker(id))
            .returns("awaitShutdown", null)
            .on("isShutdown", call -> cluster.stopped.contains(id))
            // Kafka's broker keeps this state after its shutdown.
            .on("brokerState", call -> cluster.stopped.contains(id) ? BrokerState.SHUTTING_DOWN : BrokerState.RUNNING)
            .returns("metadataCache", cache)
            .returns("lifecycleManager", new Stub().returns("initialUnfenceFuture", completedFuture(null)))
            .returns("sharedServer", new Stub().returns("loader", new Stub().returns("lastAppliedOffset", 0L)))
            .returns("dataPlaneRequestProcessor", server().returns("brokerId", id).returns("metadataCache", cache)
                .returns("isConsumerGroupProtocolEnabled", protocols.contains("consumer")))
            .returns("groupCoordinator", new Stub().returns("groupMetadataTopicConfigs", Map.of("cleanup.policy", "compact")))
            .returns("logManager", logs)
            .returns("replicaManager", new Stub().returns("metadataCache", cache).returns("logManager", logs)
                .on("localLog", call -> log(call[0]))
                .on("getLog", call -> log(call[0]))
                .on("localLogOrException", call -> log(call[0]).orElseThrow())
                .on("onlinePartition", call -> log(call[0]).filter(log -> !cluster.stopped.contains(id))
                    .map(log -> replica((TopicPartition) call[0], log))))
            .as(BrokerServer.class);
    }

    /** Any broker accepts the requests that tests send to Kafka's controller. */
    public ControllerServer asController() {
        Stub log = new Stub().returns("endOffset", new org.apache.kafka.raft.LogOffsetMetadata(0));
        return server()
            .returns("raftManager", new Stub().returns("raftLog", log))
            .returns("controller", new Stub().on("findAllTopicIds", call -> completedFuture(
                metadata(null).data().topics().stream().collect(Collectors.toMap(topic -> topic.name(), topic -> topic.topicId())))))
            .as(ControllerServer.class);
    }

    /** Replaces a wait that also expects the last leader in the ISR. With ELR, that replica is among the eligible ones instead. */
    public static void awaitNoLeader(MetadataCache cache, String topic) throws InterruptedException {
        org.apache.kafka.test.TestUtils.waitForCondition(
            () -> cache.getLeaderAndIsr(topic, 0).filter(state -> state.leader() < 0).isPresent(), "the partition still has a leader");
    }

    private Stub server() {
        boolean hasAuthorizer = !cluster.settings.getOrDefault("authorizer.class.name", "").isEmpty();
        return new Stub()
            .on("config", call -> config())
            .on("socketServer", call -> server())
            .on("boundPort", call -> cluster.port(id, String.valueOf(call[0])))
            .on("clusterId", call -> metadata(List.of()).clusterId())
            .on("authorizerPlugin", call -> Optional.ofNullable(hasAuthorizer ? Plugin.wrapInstance(authorizer(), null, "") : null));
    }

    private Stub metadataCache() {
        return new Stub()
            .on("numPartitions", call -> topic(call[0]).map(topic -> topic.partitions().size()))
            .on("getTopicId", call -> topic(call[0]).map(topic -> topic.topicId()).orElse(Uuid.ZERO_UUID))
            .on("contains", call -> (call[0] instanceof TopicPartition one ? partition(one) : topic(call[0])).isPresent())
            .on("hasAliveBroker", call -> metadata(List.of()).brokersById().containsKey(call[0]))
            .on("getAliveBrokerNodes", call -> new ArrayList<>(metadata(List.of()).brokers()))
            .on("getAliveBrokerNode", call -> Optional.ofNullable(metadata(List.of()).brokersById().get(call[0])))
            .on("getPartitionLeaderEndpoint", call -> partition(call[0], call[1]).map(one -> one.leaderId())
                .map(leader -> leader < 0 ? Node.noNode() : new Node(leader, "localhost", cluster.port(leader, ""))))
            .on("getPartitionReplicaEndpoints", call -> {
                Map<Integer, Node> nodes = new HashMap<>(metadata(List.of()).brokersById());
                nodes.keySet().retainAll(partition((TopicPartition) call[0]).map(one -> one.replicaNodes()).orElse(List.of()));
                return nodes;
            })
            .on("getLeaderAndIsr", call -> partition(call[0], call[1])
                .map(one -> new LeaderAndIsr(one.leaderId(), one.leaderEpoch(), one.isrNodes(), LeaderRecoveryState.RECOVERED, 0)));
    }

    private Object replica(TopicPartition name, UnifiedLog log) {
        Supplier<Optional<Integer>> ifLeader = () -> partition(name).map(one -> one.leaderId()).filter(leader -> leader == id);
        return new Stub()
            .on("isLeader", call -> ifLeader.get().isPresent())
            .on("leaderReplicaIdOpt", call -> partition(name).map(one -> one.leaderId()).filter(leader -> leader >= 0))
            .on("leaderIdIfLocal", call -> ifLeader.get())
            .on("leaderLogIfLocal", call -> ifLeader.get().map(leader -> log))
            .on("getLeaderEpoch", call -> partition(name).orElseThrow().leaderEpoch())
            .as(kafka.cluster.Partition.class);
    }

    /** Clients cannot see the end of a log, so the high watermark stands in for it. */
    private Optional<UnifiedLog> log(Object name) {
        if (!Files.isDirectory(cluster.dataDirectory(id).resolve(name.toString()))) return Optional.empty();
        Stub log = new Stub()
            .returns("dir", cluster.dataDirectory(id).resolve(name.toString()).toFile())
            .on("logStartOffset", call -> fetchAtEnd((TopicPartition) name).logStartOffset())
            .on("logEndOffset", call -> fetchAtEnd((TopicPartition) name).highWatermark())
            .on("highWatermark", call -> fetchAtEnd((TopicPartition) name).highWatermark());
        if (TieredStorage.isEnabled(cluster.settings)) log
            .on("logStartOffset", call -> listOffset((TopicPartition) name, ListOffsetsRequest.EARLIEST_TIMESTAMP).offset())
            .on("localLogStartOffset", call -> listOffset((TopicPartition) name, ListOffsetsRequest.EARLIEST_LOCAL_TIMESTAMP).offset())
            .on("config", call -> tieringSettings(((TopicPartition) name).topic()));
        return Optional.of(log.as(UnifiedLog.class));
    }

    /** Asks this broker's own replica, even if it is a follower. */
    ListOffsetsPartitionResponse listOffset(TopicPartition name, long timestamp) {
        var wanted = new ListOffsetsPartition().setPartitionIndex(name.partition()).setTimestamp(timestamp);
        var request = ListOffsetsRequest.Builder.forReplica((short) 9, ListOffsetsRequest.DEBUGGING_REPLICA_ID)
            .setTargetTimes(List.of(new ListOffsetsTopic().setName(name.topic()).setPartitions(List.of(wanted)))).build((short) 9);
        var listed = ((ListOffsetsResponse) cluster.ask(id, request)).topics().get(0).partitions().get(0);
        Errors.forCode(listed.errorCode()).maybeThrow();
        return listed;
    }

    /** The base offsets of the segment files on this broker's disk. */
    SortedSet<Long> segmentBases(TopicPartition name) throws IOException {
        try (var files = Files.list(cluster.dataDirectory(id).resolve(name.toString()))) {
            return files.map(file -> file.getFileName().toString()).filter(file -> file.endsWith(".log"))
                .map(file -> Long.valueOf(file.replace(".log", ""))).collect(Collectors.toCollection(TreeSet::new));
        }
    }

    /** A topic's settings for tiered storage and retention, as this broker describes them. */
    LogConfig tieringSettings(String topic) {
        var names = List.of("remote.storage.enable", "remote.log.copy.disable", "remote.log.delete.on.disable",
            "retention.ms", "retention.bytes", "local.retention.ms", "local.retention.bytes");
        var resource = new DescribeConfigsRequestData.DescribeConfigsResource()
            .setResourceType(ConfigResource.Type.TOPIC.id()).setResourceName(topic).setConfigurationKeys(names);
        var request = new DescribeConfigsRequest.Builder(new DescribeConfigsRequestData().setResources(List.of(resource))).build((short) 4);
        var result = ((DescribeConfigsResponse) cluster.ask(id, request)).data().results().get(0);
        Errors.forCode(result.errorCode()).maybeThrow();
        Map<String, String> values = result.configs().stream().collect(Collectors.toMap(one -> one.name(), one -> one.value()));
        // LogConfig would fill in Kafka's default for a missing setting.
        if (!values.keySet().containsAll(names)) throw new AssertionError("DescribeConfigs lists only " + values);
        return new LogConfig(values);
    }

    private org.apache.kafka.common.message.FetchResponseData.PartitionData fetchAtEnd(TopicPartition name) {
        var latest = new ListOffsetsPartition().setPartitionIndex(name.partition()).setTimestamp(ListOffsetsRequest.LATEST_TIMESTAMP);
        var list = ListOffsetsRequest.Builder.forConsumer(false, IsolationLevel.READ_UNCOMMITTED)
            .setTargetTimes(List.of(new ListOffsetsTopic().setName(name.topic()).setPartitions(List.of(latest)))).build((short) 7);
        int leader = partition(name).orElseThrow().leaderId();
        long end = ((ListOffsetsResponse) cluster.ask(leader, list)).topics().get(0).partitions().get(0).offset();
        var position = new FetchRequest.PartitionData(Uuid.ZERO_UUID, end, -1, 1, Optional.empty());
        var fetch = FetchRequest.Builder.forConsumer((short) 11, 0, 0, Map.of(name, position)).build((short) 11);
        return ((FetchResponse) cluster.ask(id, fetch)).data().responses().get(0).partitions().get(0);
    }

    @SuppressWarnings("unchecked")
    private Authorizer authorizer() {
        return new Stub()
            .on("acls", call -> {
                var response = (DescribeAclsResponse) cluster.ask(id, new DescribeAclsRequest.Builder((AclBindingFilter) call[0]).build());
                if (response.error().isFailure()) throw response.error().exception();
                return DescribeAclsResponse.aclBindings(response.acls());
            })
            .on("createAcls", call -> {
                await(cluster.admin().createAcls((List<AclBinding>) call[1]).all());
                return List.of(completedFuture(AclCreateResult.SUCCESS));
            })
            .on("deleteAcls", call -> {
                var deleted = await(cluster.admin().deleteAcls((List<AclBindingFilter>) call[1]).all());
                return List.of(completedFuture(new AclDeleteResult(deleted.stream().map(AclDeleteResult.AclBindingDeleteResult::new).toList())));
            })
            .as(Authorizer.class);
    }

    private String describe(String setting) {
        var broker = new ConfigResource(ConfigResource.Type.BROKER, "" + id);
        return await(cluster.admin().describeConfigs(List.of(broker)).all()).get(broker).get(setting).value();
    }

    private synchronized KafkaConfig config() {
        if (config != null) return config;
        Map<String, String> all = new HashMap<>(cluster.settings);
        all.putAll(ownSettings);
        all.putAll(Map.of("process.roles", "broker", "node.id", "" + id, "broker.id", "" + id, "controller.listener.names", "CONTROLLER",
            "controller.quorum.voters", "3000@localhost:1", "log.dirs", cluster.dataDirectory(id).toString()));
        return config = new KafkaConfig(all, false);
    }

    private Optional<MetadataResponseTopic> topic(Object name) {
        // Any other error must not look like a successful deletion.
        var absent = Set.of(Errors.UNKNOWN_TOPIC_OR_PARTITION.code(), Errors.INVALID_TOPIC_EXCEPTION.code());
        return metadata(List.of((String) name)).data().topics().stream().filter(topic -> !absent.contains(topic.errorCode())).findAny();
    }

    Optional<MetadataResponsePartition> partition(TopicPartition name) {
        return partition(name.topic(), name.partition());
    }

    private Optional<MetadataResponsePartition> partition(Object topic, Object index) {
        return topic(topic).flatMap(found -> found.partitions().stream().filter(one -> index.equals(one.partitionIndex())).findAny());
    }

    /** Null asks for all topics. Tests also read the cache of a stopped broker, for which another broker answers. */
    private MetadataResponse metadata(List<String> topics) {
        int asked = IntStream.concat(IntStream.of(id), IntStream.range(0, cluster.size))
            .filter(broker -> !cluster.stopped.contains(broker)).findFirst().orElse(id);
        return (MetadataResponse) cluster.ask(asked, new MetadataRequest.Builder(topics, topics == null).build((short) 12));
    }
}
