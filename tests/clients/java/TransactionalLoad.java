// SPDX-License-Identifier: Apache-2.0

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Producers that commit one record after another, each in its own transaction.
 * Arguments: bootstrap servers, topic, partitions, producers, seconds of warm-up, seconds. Prints the number of transactions after
 * the warm-up, and the 99th percentile of their durations in microseconds.
 */
public final class TransactionalLoad {
    private static final int VALUE_BYTES = 1_024;

    private TransactionalLoad() {}

    /** Runs one producer until the end. Returns the durations of its transactions in nanoseconds. */
    private static List<Long> run(String[] args, int number, long start, long end) {
        int partitions = Integer.parseInt(args[2]);
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", args[0],
                "transactional.id", "java-" + args[3] + "-" + number,
                "linger.ms", 0,
                "buffer.memory", 1 << 20);
        List<Long> durations = new ArrayList<>();
        try (KafkaProducer<byte[], byte[]> producer =
                new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            byte[] value = new byte[VALUE_BYTES];
            // On a busy machine the initialisation alone can take longer than a short run.
            for (int count = number; System.nanoTime() < end || durations.isEmpty(); count++) {
                long begun = System.nanoTime();
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(args[1], count % partitions, null, value));
                producer.commitTransaction();
                if (begun >= start) {
                    durations.add(System.nanoTime() - begun);
                }
            }
        }
        return durations;
    }

    public static void main(String[] args) throws Exception {
        int producers = Integer.parseInt(args[3]);
        long start = System.nanoTime() + Long.parseLong(args[4]) * 1_000_000_000L;
        long end = start + Long.parseLong(args[5]) * 1_000_000_000L;
        ExecutorService threads = Executors.newFixedThreadPool(producers);
        List<Callable<List<Long>>> runs = new ArrayList<>();
        for (int number = 0; number < producers; number++) {
            int own = number;
            runs.add(() -> run(args, own, start, end));
        }
        List<Long> all = new ArrayList<>();
        for (Future<List<Long>> durations : threads.invokeAll(runs)) {
            all.addAll(durations.get());
        }
        threads.shutdown();
        long[] sorted = all.stream().mapToLong(Long::longValue).toArray();
        Arrays.sort(sorted);
        System.out.println(sorted.length + " " + sorted[(sorted.length * 99 + 99) / 100 - 1] / 1_000);
    }
}
