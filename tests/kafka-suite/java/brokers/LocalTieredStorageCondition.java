// SPDX-License-Identifier: Apache-2.0
package org.apache.kafka.server.log.remote.storage;

import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.server.log.remote.storage.LocalTieredStorageEvent.EventType;
import org.apache.kafka.test.*;
import suite.*;

/** Replaces Kafka's class of this name, which waits for calls of the storage plugin. This one waits for their effect on the bucket. */
public final class LocalTieredStorageCondition {
    private record Expectation(TestCondition condition, String failure) { }

    private final List<Expectation> expectations;

    private LocalTieredStorageCondition(List<Expectation> expectations) { this.expectations = expectations; }

    public static LocalTieredStorageCondition expectEvent(
            Iterable<?> plugins, EventType type, int broker, TopicPartition partition, Integer offset, boolean fails) {
        if (type != EventType.COPY_SEGMENT || fails) throw RunningTest.notApplicable(RunningTest.PLUGIN + ": " + type);
        return new LocalTieredStorageCondition(List.of(new Expectation(() -> TieredStorage.hasUploaded(broker, partition, offset),
            "broker %d has not uploaded offset %d of %s".formatted(broker, offset, partition))));
    }

    /** Ignores the broker, since our active controller deletes the objects of all partitions. */
    public static LocalTieredStorageCondition expectEvent(
            Iterable<?> plugins, EventType type, int broker, TopicPartition partition, boolean fails, int count) {
        if (type != EventType.DELETE_SEGMENT || fails) throw RunningTest.notApplicable(RunningTest.PLUGIN + ": " + type);
        return new LocalTieredStorageCondition(List.of(new Expectation(() -> TieredStorage.takeDeletions(partition, count),
            "fewer than %d objects of %s were deleted".formatted(count, partition))));
    }

    public LocalTieredStorageCondition and(LocalTieredStorageCondition other) {
        return new LocalTieredStorageCondition(Stream.concat(expectations.stream(), other.expectations.stream()).toList());
    }

    public void waitUntilTrue(long timeout, TimeUnit unit) throws InterruptedException {
        for (Expectation one : expectations) TestUtils.waitForCondition(one.condition(), unit.toMillis(timeout), one.failure());
    }
}
