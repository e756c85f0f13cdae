// SPDX-License-Identifier: Apache-2.0

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import org.apache.kafka.clients.admin.AbortTransactionSpec;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.DescribeConsumerGroupsOptions;
import org.apache.kafka.clients.admin.DescribeTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionReplica;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends each request as several users with different ACLs, for resources that they may and may not use. Prints one line with the
 * result of each; the caller compares the lines with those of Apache Kafka.
 * Arguments: bootstrap servers of a listener without authentication, where anonymous clients are super users, and of one with
 * SCRAM-SHA-256; the id of a broker.
 */
public final class AuthorizationChecks {
    private static final int TIMEOUT_MS = 20_000;
    private static final List<String> TOPICS = List.of("open", "closed");
    private static final List<String> GROUPS = List.of("open-group", "closed-group");
    private static final List<String> TRANSACTIONAL_IDS = List.of("open-id", "closed-id");

    private interface Call {
        Object run() throws Exception;
    }

    private interface Transaction {
        void run(KafkaProducer<String, String> producer) throws Exception;
    }

    private final String bootstrap;
    private final String user;
    private final int broker;
    private final Admin admin;

    private AuthorizationChecks(String bootstrap, String user, int broker) {
        this.bootstrap = bootstrap;
        this.user = user;
        this.broker = broker;
        this.admin = Admin.create(settings());
    }

    public static void main(String[] args) throws Exception {
        try (Admin root = Admin.create(Map.of("bootstrap.servers", args[0]))) {
            prepare(root);
            for (String user : List.of("nobody", "reader", "writer", "owner", "operator", "denied")) {
                AuthorizationChecks checks = new AuthorizationChecks(args[1], user, Integer.parseInt(args[2]));
                checks.run();
                checks.admin.close(Duration.ofSeconds(5));
            }
        }
        System.out.flush();
    }

    private static void prepare(Admin root) throws Exception {
        List<NewTopic> topics = new ArrayList<>();
        for (String topic : TOPICS) {
            topics.add(new NewTopic(topic, 1, (short) 1));
        }
        root.createTopics(topics).all().get();
        for (String group : GROUPS) {
            root.alterConsumerGroupOffsets(group, Map.of(new TopicPartition("open", 0), new OffsetAndMetadata(0),
                    new TopicPartition("closed", 0), new OffsetAndMetadata(0))).all().get();
        }
        root.fenceProducers(TRANSACTIONAL_IDS).all().get();
        ScramCredentialInfo info = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
        List<AclBinding> acls = new ArrayList<>();
        for (String user : List.of("nobody", "reader", "writer", "owner", "operator", "denied")) {
            root.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user, info, password(user)))).all().get();
        }
        allow(acls, "reader", ResourceType.TOPIC, "open", AclOperation.READ);
        allow(acls, "reader", ResourceType.GROUP, "open-group", AclOperation.READ);
        allow(acls, "reader", ResourceType.TRANSACTIONAL_ID, "open-id", AclOperation.DESCRIBE);
        allow(acls, "writer", ResourceType.TOPIC, "open", AclOperation.WRITE);
        allow(acls, "writer", ResourceType.TRANSACTIONAL_ID, "open-id", AclOperation.WRITE);
        allow(acls, "writer", ResourceType.TOPIC, "open", AclOperation.CREATE);
        allow(acls, "owner", ResourceType.TOPIC, "open", AclOperation.ALL);
        allow(acls, "owner", ResourceType.GROUP, "open-group", AclOperation.ALL);
        allow(acls, "owner", ResourceType.TRANSACTIONAL_ID, "open-id", AclOperation.ALL);
        allow(acls, "operator", ResourceType.CLUSTER, "kafka-cluster", AclOperation.ALL);
        allow(acls, "denied", ResourceType.TOPIC, "*", AclOperation.ALL);
        acls.add(new AclBinding(new ResourcePattern(ResourceType.TOPIC, "clo", PatternType.PREFIXED),
                new AccessControlEntry("User:denied", "*", AclOperation.READ, AclPermissionType.DENY)));
        root.createAcls(acls).all().get();
        // Brokers apply the metadata soon after the controller has answered.
        Thread.sleep(1_000);
    }

    private static void allow(List<AclBinding> acls, String user, ResourceType type, String name, AclOperation operation) {
        acls.add(new AclBinding(new ResourcePattern(type, name, PatternType.LITERAL),
                new AccessControlEntry("User:" + user, "*", operation, AclPermissionType.ALLOW)));
    }

    private static String password(String user) {
        return user + "-password";
    }

    private Map<String, Object> settings() {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("security.protocol", "SASL_PLAINTEXT");
        settings.put("sasl.mechanism", "SCRAM-SHA-256");
        settings.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"" + user
                + "\" password=\"" + password(user) + "\";");
        settings.put("request.timeout.ms", TIMEOUT_MS);
        settings.put("default.api.timeout.ms", TIMEOUT_MS);
        return settings;
    }

    private void show(String what, Call call) throws InterruptedException {
        String outcome;
        try {
            Object result = call.run();
            outcome = result == null ? "done" : result.toString();
        } catch (ExecutionException e) {
            outcome = e.getCause().getClass().getSimpleName();
        } catch (InterruptedException e) {
            throw e;
        } catch (Exception e) {
            outcome = "thrown: " + e.getClass().getSimpleName();
        }
        System.out.println(user + ", " + what + ": " + outcome);
    }

    /** The result of each key, or the name of its error. */
    private static <K, V> String each(Map<K, KafkaFuture<V>> results, Function<V, Object> shown) throws InterruptedException {
        Map<String, String> outcomes = new TreeMap<>();
        for (Map.Entry<K, KafkaFuture<V>> entry : results.entrySet()) {
            String outcome;
            try {
                V value = entry.getValue().get();
                outcome = value == null ? "done" : String.valueOf(shown.apply(value));
            } catch (ExecutionException e) {
                outcome = e.getCause().getClass().getSimpleName();
            }
            outcomes.put(entry.getKey().toString(), outcome);
        }
        return outcomes.toString();
    }

    private static Object done(Object value) {
        return "done";
    }

    private static List<TopicPartition> partitions() {
        return List.of(new TopicPartition("open", 0), new TopicPartition("closed", 0));
    }

    private static <V> Map<TopicPartition, V> forPartitions(V value) {
        Map<TopicPartition, V> all = new HashMap<>();
        for (TopicPartition partition : partitions()) {
            all.put(partition, value);
        }
        return all;
    }

    private void run() throws Exception {
        clients();
        topics();
        groups();
        transactions();
        cluster();
    }

    private void clients() throws InterruptedException {
        for (String topic : List.of("open", "closed", "absent")) {
            for (boolean idempotent : new boolean[] {false, true}) {
                show("produce to " + topic + (idempotent ? ", idempotent" : ""), () -> {
                    Map<String, Object> settings = settings();
                    settings.put("enable.idempotence", idempotent);
                    settings.put("max.block.ms", 3_000);
                    settings.put("delivery.timeout.ms", TIMEOUT_MS);
                    settings.put("linger.ms", 0);
                    try (KafkaProducer<String, String> producer =
                            new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                        return producer.send(new ProducerRecord<>(topic, 0, "key", "value")).get().topic();
                    }
                });
            }
        }
        for (String group : GROUPS) {
            for (String topic : TOPICS) {
                show("consume " + topic + " in " + group, () -> {
                    Map<String, Object> settings = settings();
                    settings.put("group.id", group);
                    settings.put("auto.offset.reset", "earliest");
                    settings.put("enable.auto.commit", false);
                    try (KafkaConsumer<String, String> consumer =
                            new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                        consumer.assign(List.of(new TopicPartition(topic, 0)));
                        consumer.seekToBeginning(consumer.assignment());
                        consumer.poll(Duration.ofMillis(2_000));
                        consumer.commitSync(Duration.ofSeconds(5));
                        return "done";
                    }
                });
            }
        }
    }

    private void topics() throws InterruptedException {
        DescribeTopicsOptions withOperations = new DescribeTopicsOptions().includeAuthorizedOperations(true);
        show("list topics", () -> admin.listTopics().names().get().stream().sorted().toList());
        show("describe topics", () -> each(admin.describeTopics(List.of("open", "closed", "absent"), withOperations)
                .topicNameValues(), topic -> topic.authorizedOperations().stream().map(Enum::name).sorted().toList()));
        show("list offsets", () -> {
            var offsets = admin.listOffsets(forPartitions(OffsetSpec.earliest()));
            Map<TopicPartition, KafkaFuture<Object>> results = new HashMap<>();
            for (TopicPartition partition : partitions()) {
                results.put(partition, offsets.partitionResult(partition).thenApply(offset -> offset));
            }
            return each(results, AuthorizationChecks::done);
        });
        show("delete records", () -> each(admin.deleteRecords(forPartitions(RecordsToDelete.beforeOffset(0))).lowWatermarks(),
                AuthorizationChecks::done));
        show("add partitions", () -> each(admin.createPartitions(Map.of("open", NewPartitions.increaseTo(1),
                "closed", NewPartitions.increaseTo(1))).values(), AuthorizationChecks::done));
        List<ConfigResource> resources = List.of(new ConfigResource(ConfigResource.Type.TOPIC, "open"),
                new ConfigResource(ConfigResource.Type.TOPIC, "closed"),
                new ConfigResource(ConfigResource.Type.BROKER, String.valueOf(broker)));
        show("describe settings", () -> each(admin.describeConfigs(resources).values(), AuthorizationChecks::done));
        Map<ConfigResource, Collection<AlterConfigOp>> changes = new HashMap<>();
        changes.put(resources.get(0), List.of(new AlterConfigOp(new ConfigEntry("retention.ms", "9000000"), AlterConfigOp.OpType.SET)));
        changes.put(resources.get(1), changes.get(resources.get(0)));
        changes.put(new ConfigResource(ConfigResource.Type.BROKER, ""),
                List.of(new AlterConfigOp(new ConfigEntry("log.retention.ms", "9000000"), AlterConfigOp.OpType.SET)));
        show("alter settings", () -> each(admin.incrementalAlterConfigs(changes).values(), AuthorizationChecks::done));
        String[] created = {"open-by-" + user, "closed-by-" + user};
        show("create topics", () -> each(admin.createTopics(List.of(new NewTopic(created[0], 1, (short) 1),
                new NewTopic(created[1], 1, (short) 1))).values(), AuthorizationChecks::done).replace(user, "USER"));
        show("delete topics", () -> each(admin.deleteTopics(List.of(created[0], created[1], "absent")).topicNameValues(),
                AuthorizationChecks::done).replace(user, "USER"));
        show("delete an unknown id", () -> each(admin.deleteTopics(TopicCollection.ofTopicIds(List.of(new Uuid(1, 2))))
                .topicIdValues(), AuthorizationChecks::done));
    }

    private void groups() throws InterruptedException {
        show("list groups", () -> admin.listConsumerGroups().all().get().stream().map(group -> group.groupId()).sorted().toList());
        show("describe groups", () -> each(admin.describeConsumerGroups(GROUPS,
                new DescribeConsumerGroupsOptions().includeAuthorizedOperations(true)).describedGroups(),
                group -> group.authorizedOperations().stream().map(Enum::name).sorted().toList()));
        for (String group : GROUPS) {
            show("offsets of " + group, () -> new TreeMap<>(stringKeys(
                    admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get())).keySet());
            show("alter offsets of " + group, () -> {
                var altered = admin.alterConsumerGroupOffsets(group, forPartitions(new OffsetAndMetadata(0)));
                Map<TopicPartition, KafkaFuture<Void>> results = new HashMap<>();
                for (TopicPartition partition : partitions()) {
                    results.put(partition, altered.partitionResult(partition));
                }
                return each(results, AuthorizationChecks::done);
            });
            show("delete offsets of " + group, () -> {
                var deleted = admin.deleteConsumerGroupOffsets(group, Set.copyOf(partitions()));
                Map<TopicPartition, KafkaFuture<Void>> results = new HashMap<>();
                for (TopicPartition partition : partitions()) {
                    results.put(partition, deleted.partitionResult(partition));
                }
                return each(results, AuthorizationChecks::done);
            });
        }
        show("delete groups", () -> each(admin.deleteConsumerGroups(List.of("closed-group", "absent-group")).deletedGroups(),
                AuthorizationChecks::done));
    }

    private Object inTransaction(String id, Transaction transaction) throws Exception {
        Map<String, Object> settings = settings();
        settings.put("transactional.id", id);
        settings.put("max.block.ms", TIMEOUT_MS);
        settings.put("linger.ms", 0);
        try (KafkaProducer<String, String> producer =
                new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            transaction.run(producer);
            producer.commitTransaction();
            return "done";
        }
    }

    private void transactions() throws InterruptedException {
        for (String id : TRANSACTIONAL_IDS) {
            for (String topic : TOPICS) {
                show("write to " + topic + " as " + id, () -> inTransaction(id,
                        producer -> producer.send(new ProducerRecord<>(topic, 0, "key", "value")).get()));
            }
            for (String group : GROUPS) {
                show("commit offsets of " + group + " as " + id, () -> inTransaction(id, producer -> producer
                        .sendOffsetsToTransaction(Map.of(new TopicPartition("open", 0), new OffsetAndMetadata(0)),
                                new ConsumerGroupMetadata(group))));
            }
        }
        show("list transactions", () -> admin.listTransactions().all().get().stream()
                .map(transaction -> transaction.transactionalId()).sorted().toList());
        for (String id : TRANSACTIONAL_IDS) {
            show("describe " + id, () -> done(admin.describeTransactions(List.of(id)).description(id).get()));
            show("fence " + id, () -> admin.fenceProducers(List.of(id)).all().get());
        }
        for (TopicPartition partition : partitions()) {
            show("describe producers of " + partition,
                    () -> done(admin.describeProducers(List.of(partition)).partitionResult(partition).get()));
            show("abort in " + partition, () -> admin.abortTransaction(
                    new AbortTransactionSpec(partition, 1_000_000, (short) 0, 0)).all().get());
        }
    }

    private static Map<String, Object> stringKeys(Map<TopicPartition, OffsetAndMetadata> offsets) {
        Map<String, Object> all = new HashMap<>();
        offsets.forEach((partition, offset) -> all.put(partition.toString(), offset));
        return all;
    }

    private void cluster() throws InterruptedException {
        show("describe the cluster", () -> {
            var operations = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
            return operations.authorizedOperations().get().stream().map(Enum::name).sorted().toList();
        });
        show("describe ACLs", () -> done(admin.describeAcls(AclBindingFilter.ANY).values().get()));
        AclBinding acl = new AclBinding(new ResourcePattern(ResourceType.TOPIC, "other", PatternType.LITERAL),
                new AccessControlEntry("User:other", "*", AclOperation.READ, AclPermissionType.ALLOW));
        show("create ACLs", () -> admin.createAcls(List.of(acl)).all().get());
        show("delete ACLs", () -> done(admin.deleteAcls(List.of(acl.toFilter())).all().get()));
        show("elect leaders", () -> {
            var elected = admin.electLeaders(ElectionType.PREFERRED, Set.copyOf(partitions())).partitions().get();
            Map<String, String> outcomes = new TreeMap<>();
            elected.forEach((partition, error) ->
                    outcomes.put(partition.toString(), error.map(e -> e.getClass().getSimpleName()).orElse("done")));
            return outcomes;
        });
        show("reassign partitions", () -> each(admin.alterPartitionReassignments(
                forPartitions(Optional.of(new NewPartitionReassignment(List.of(broker))))).values(), AuthorizationChecks::done));
        show("list reassignments", () -> done(admin.listPartitionReassignments().reassignments().get()));
        show("describe log folders", () -> each(admin.describeLogDirs(List.of(broker)).descriptions(),
                folders -> folders.isEmpty() ? "none" : "done"));
        show("move a log folder", () -> each(admin.alterReplicaLogDirs(
                Map.of(new TopicPartitionReplica("open", 0, broker), "/elsewhere")).values(), AuthorizationChecks::done));
        show("describe credentials", () -> done(admin.describeUserScramCredentials(List.of("reader")).all().get()));
        show("alter credentials", () -> admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion("other",
                new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), "secret"))).all().get());
        show("describe quotas", () -> done(admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get()));
        show("alter quotas", () -> admin.alterClientQuotas(List.of(new ClientQuotaAlteration(
                new ClientQuotaEntity(Map.of("user", "other")),
                List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1e9))))).all().get());
        show("unregister a broker", () -> admin.unregisterBroker(99).all().get());
    }
}
