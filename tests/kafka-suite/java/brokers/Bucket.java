// SPDX-License-Identifier: Apache-2.0
package suite;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.*;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.util.*;
import java.util.function.Function;
import org.apache.kafka.common.*;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.Record;

/** Reads the directory that `odradek dev` uses as its object store. */
final class Bucket {
    /** The file CLUSTER/TOPIC_ID/PARTITION/GENERATION/BASE-END-EPOCH-ID-PREVIOUS. The end is exclusive. */
    record StoredObject(Path file, long base, long end, int leaderEpoch) {
        static StoredObject of(Path file) {
            String[] parts = file.getFileName().toString().split("-");
            return new StoredObject(file, Long.parseLong(parts[0]), Long.parseLong(parts[1]), Integer.parseInt(parts[2]));
        }
    }

    private final Path clusterPrefix;
    private final Function<String, Uuid> findTopicId;
    /** The brokers no longer know the id of a deleted topic. */
    private final Map<String, Uuid> topicIds = new HashMap<>();
    /** The objects that any listing has shown, except for those whose deletion a test has already awaited. */
    private final Map<TopicPartition, Set<StoredObject>> seen = new HashMap<>();

    Bucket(Path clusterPrefix, Function<String, Uuid> findTopicId) {
        this.clusterPrefix = clusterPrefix;
        this.findTopicId = findTopicId;
    }

    /** The partition's objects of all generations, sorted by offset. */
    List<StoredObject> objects(TopicPartition partition) throws IOException {
        assertTrue(Files.isDirectory(clusterPrefix.getParent()), "the directory of the object store is missing");
        Uuid id = topicIds.computeIfAbsent(partition.topic(), findTopicId);
        Path topic = clusterPrefix.resolve("%016x%016x".formatted(id.getMostSignificantBits(), id.getLeastSignificantBits()));
        List<StoredObject> objects = new ArrayList<>();
        for (Path directory : children(topic)) {
            if (Integer.parseInt(directory.getFileName().toString()) != partition.partition()) continue;
            for (Path generation : children(directory)) children(generation).forEach(file -> objects.add(StoredObject.of(file)));
        }
        objects.sort(Comparator.comparingLong(StoredObject::base));
        seen.computeIfAbsent(partition, unused -> new HashSet<>()).addAll(objects);
        return objects;
    }

    /** Returns whether at least `count` objects have disappeared. If so, later calls do not count these objects again. */
    boolean takeDeletions(TopicPartition partition, int count) throws IOException {
        List<StoredObject> remaining = objects(partition);
        if (seen.get(partition).size() - remaining.size() < count) return false;
        seen.get(partition).retainAll(remaining);
        return true;
    }

    /** The records in all objects of a partition that was never compacted. */
    List<Record> records(TopicPartition partition) throws IOException {
        List<Record> records = new ArrayList<>();
        for (StoredObject object : objects(partition)) {
            var batches = MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(object.file()))).batchIterator();
            // The footer follows the batch that reaches the object's end.
            for (long next = object.base(); next < object.end(); ) {
                var batch = batches.next();
                batch.ensureValid();
                batch.forEach(records::add);
                next = batch.nextOffset();
            }
        }
        return records;
    }

    /** The store removes a directory together with its last object. */
    private static List<Path> children(Path directory) throws IOException {
        try (var entries = Files.list(directory)) {
            return entries.toList();
        } catch (NoSuchFileException error) {
            return List.of();
        }
    }
}
