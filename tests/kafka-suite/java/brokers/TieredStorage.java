// SPDX-License-Identifier: Apache-2.0
package suite;

import static net.bytebuddy.matcher.ElementMatchers.*;
import static org.apache.kafka.common.requests.ListOffsetsRequest.*;
import static org.apache.kafka.test.TestUtils.*;
import static org.junit.jupiter.api.Assertions.*;

import java.io.IOException;
import java.lang.reflect.Method;
import java.util.*;
import java.util.stream.Stream;
import net.bytebuddy.asm.*;
import net.bytebuddy.implementation.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.storage.internals.log.EpochEntry;
import org.apache.kafka.tiered.storage.specs.*;

/**
 * Kafka's scenarios of tiered storage watch a storage plugin inside the brokers. This class lets them watch the bucket and ask our
 * brokers instead. "Tiered storage" in docs/design/kafka-suite.md lists each change.
 */
public final class TieredStorage {
    private static final String PACKAGE = "org.apache.kafka.tiered.storage.";
    private static final String READS_METRIC = "kafka_server_brokertopicmetrics_remotefetchrequests_total";

    static boolean isEnabled(Map<String, String> settings) {
        return "true".equals(settings.get("remote.log.storage.system.enable"));
    }

    /** Changes the brokers' settings for the running class. */
    static void adapt(Map<String, String> settings) {
        if (!isEnabled(settings) || !RunningTest.className.startsWith(PACKAGE)) return;
        // Kafka's own test kit replaces these two directories too. No test here depends on the cleaner, which we cannot switch off.
        settings.keySet().removeAll(Set.of("log.dirs", "log.cleaner.enable"));
        // The scenarios expect one object for each segment.
        settings.put("remote.log.merge.min.objects", "0");
        // The scenarios wait 10 s for a deletion. The tests of transactions expect none.
        if (!Substitutes.isRunning("TransactionsWithTieredStoreTest"))
            settings.putAll(Map.of("remote.log.snapshot.interval.ms", "500", "remote.log.delete.delay.ms", "500",
                "remote.log.deleted.topic.retention.ms", "0"));
    }

    /** Called by Patches. */
    public static void patch() throws Exception {
        Patches.patch(PACKAGE + "TieredStorageTestContext", type -> type
            .method(named("remoteStorageManagers")).intercept(call("noPlugins"))
            .method(named("produce")).intercept(call("produce").withField("producer").withAllArguments()));
        Patches.patch(PACKAGE + "utils.TieredStorageTestUtils",
            type -> type.method(named("tieredStorageRecords")).intercept(call("storedRecords").withArgument(1)));
        // The action still compares the consumed records with the bucket. RemoteRead replaces its loop over four types of events.
        var noHistory = MemberSubstitution.relaxed().method(namedOneOf("tieredStorageHistory", "latestEvent")).stub()
            .method(isDeclaredBy(List.class).and(named("of")).and(takesArguments(4))).replaceWith(method("noEventTypes"));
        Patches.patch(PACKAGE + "actions.ConsumeAction",
            type -> type.visit(Advice.to(RemoteRead.class).on(named("doExecute"))).visit(noHistory.on(named("doExecute"))));
        Patches.patch(PACKAGE + "actions.ExpectListOffsetsAction", type -> type.visit(Advice.to(NamedStep.class).on(named("doExecute"))));
        replaceAction("ExpectEmptyRemoteStorageAction", call("awaitNoObjects").withField("topicPartition"));
        replaceAction("ExpectLeaderEpochCheckpointAction", call("awaitFirstEpoch").withField("brokerId", "partition", "beginEpoch", "startOffset"));
        // This only confirms that the test's setup uses every partition of `__remote_log_metadata`, a topic that we do not need.
        replaceAction("ExpectUserTopicMappedToMetadataPartitionsAction", StubMethod.INSTANCE);
        // No scenario uses this action yet. Without plugins it would pass and check nothing.
        replaceAction("ExpectTopicIdToMatchInRemoteStorageAction", ExceptionMethod.throwing(UnsupportedOperationException.class));
    }

    private static void replaceAction(String name, Implementation body) throws Exception {
        Patches.patch(PACKAGE + "actions." + name, type -> type.method(named("doExecute")).intercept(body));
    }

    private static MethodCall call(String name) {
        return MethodCall.invoke(method(name));
    }

    private static Method method(String name) {
        return Arrays.stream(TieredStorage.class.getMethods()).filter(one -> one.getName().equals(name)).findAny().orElseThrow();
    }

    public static List<?> noPlugins() { return List.of(); }
    public static List<?> noEventTypes(Object segment, Object offsets, Object times, Object transactions) { return List.of(); }

    /**
     * Waits after each batch until the sealed segments are uploaded. Our brokers put all waiting segments into one object, whereas
     * the scenarios expect that each segment can be deleted from the bucket separately.
     */
    public static void produce(Producer<String, String> producer, List<ProducerRecord<String, String>> records, int batchSize) throws Exception {
        for (int first = 0; first < records.size(); first += batchSize) {
            var sent = records.stream().skip(first).limit(batchSize).map(producer::send).toList();
            producer.flush();
            RecordMetadata stored = sent.get(0).get();
            var partition = new TopicPartition(stored.topic(), stored.partition());
            waitForCondition(() -> !hasWaitingSegment(partition), "a sealed segment of " + partition + " was not uploaded");
        }
    }

    private static boolean hasWaitingSegment(TopicPartition partition) throws IOException {
        RemoteBroker leader = broker(broker(0).partition(partition).orElseThrow().leaderId());
        var settings = leader.tieringSettings(partition.topic());
        return settings.remoteStorageEnable() && !settings.remoteLogCopyDisable()
            && leader.listOffset(partition, LATEST_TIERED_TIMESTAMP).offset() + 1 < leader.segmentBases(partition).last();
    }

    /** Whether the broker leads the partition, and has uploaded and committed the offset in its current leader epoch. */
    public static boolean hasUploaded(int id, TopicPartition partition, long offset) throws IOException {
        var state = broker(id).partition(partition).orElseThrow();
        return state.leaderId() == id && broker(id).listOffset(partition, LATEST_TIERED_TIMESTAMP).offset() >= offset
            && bucket().objects(partition).stream().anyMatch(one -> one.base() <= offset && offset < one.end() && one.leaderEpoch() == state.leaderEpoch());
    }

    public static boolean takeDeletions(TopicPartition partition, int count) throws IOException {
        return bucket().takeDeletions(partition, count);
    }

    public static List<?> storedRecords(TopicPartition partition) throws IOException {
        return bucket().records(partition);
    }

    public static void awaitNoObjects(TopicPartition partition) throws InterruptedException {
        retryOnExceptionWithTimeout(() -> assertEquals(List.of(), bucket().objects(partition), "the objects of " + partition));
    }

    public static void awaitFirstEpoch(int id, TopicPartition partition, int epoch, long offset) throws InterruptedException {
        retryOnExceptionWithTimeout(() -> {
            var earliest = broker(id).listOffset(partition, EARLIEST_TIMESTAMP);
            assertEquals(offset, earliest.offset(), "the log start of " + partition);
            assertEquals(epoch, earliest.leaderEpoch(), "the first leader epoch of " + partition);
        });
    }

    /** Checks that the expected broker will serve the consumer, and that it can get the remote records only from the bucket. */
    public static void checkSource(RemoteFetchSpec spec, long offset, int remoteRecords) throws IOException {
        if (remoteRecords == 0) return;
        RemoteBroker source = broker(spec.sourceBrokerId());
        TopicPartition partition = spec.topicPartition();
        assertEquals(spec.sourceBrokerId(), source.partition(partition).orElseThrow().leaderId(), "the leader of " + partition);
        assertEquals(offset + remoteRecords, (long) source.segmentBases(partition).first(), "the first local segment of " + partition);
    }

    /** The number of GET requests that the expected broker has sent since its start. */
    public static long reads(RemoteFetchSpec spec) throws IOException {
        return DevCluster.running().metric(spec.sourceBrokerId(), READS_METRIC).orElseThrow(() -> new AssertionError("no metric " + READS_METRIC));
    }

    /** Exact numbers of reads do not apply, since our brokers cache blocks. Upper limits apply to segments and indexes together. */
    public static void checkReads(RemoteFetchSpec spec, long readsBefore) throws IOException {
        RemoteFetchCount counts = spec.remoteFetchCount();
        if (counts.getSegmentFetchCountAndOp().operationType() != RemoteFetchCount.OperationType.LESS_THAN_OR_EQUALS_TO) return;
        int limit = Stream.of(counts.getSegmentFetchCountAndOp(), counts.getOffsetIdxFetchCountAndOp(), counts.getTimeIdxFetchCountAndOp(),
            counts.getTxnIdxFetchCountAndOp()).mapToInt(one -> Math.max(0, one.count())).sum();
        long reads = reads(spec) - readsBefore;
        assertTrue(reads <= limit, "%d reads from the bucket exceed the limit of %d".formatted(reads, limit));
    }

    private static RemoteBroker broker(int id) {
        return new RemoteBroker(DevCluster.running(), id, Map.of());
    }

    private static Bucket bucket() {
        return DevCluster.running().bucket();
    }

    static class RemoteRead {
        @Advice.OnMethodEnter
        static long before(@Advice.FieldValue("remoteFetchSpec") RemoteFetchSpec spec, @Advice.FieldValue("fetchOffset") Long offset,
                @Advice.FieldValue("expectedFromSecondTierCount") Integer remoteRecords) throws IOException {
            checkSource(spec, offset, remoteRecords);
            return reads(spec);
        }

        @Advice.OnMethodExit
        static void after(@Advice.FieldValue("remoteFetchSpec") RemoteFetchSpec spec, @Advice.Enter long readsBefore) throws IOException {
            checkReads(spec, readsBefore);
        }
    }

    /** Several steps expect the same offset. With the epoch in the message, a known failure of one step cannot excuse another. */
    static class NamedStep {
        @Advice.OnMethodExit(onThrowable = AssertionError.class)
        static void name(@Advice.FieldValue("expected") EpochEntry expected, @Advice.Thrown Throwable error) {
            if (error != null) throw new AssertionError(String.format("ListOffsets for epoch %d: %s", expected.epoch(), error.getMessage()), error);
        }
    }
}
