// SPDX-License-Identifier: Apache-2.0

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Workers of a share group, each in a thread. tests/clients/queues/workers.rs describes the arguments and events. An exception
 * of the client ends the process, except the timeout of a commit.
 */
public final class QueueWorkers {
    private static final Duration COMMIT_TIMEOUT = Duration.ofSeconds(10);

    public static void main(String[] args) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (int i = 0; i < Integer.parseInt(args[3]); i++) {
            String mode = i % 2 == 0 ? "batch_optimized" : "record_limit";
            new Thread(() -> run(args[0], args[1], Long.parseLong(args[2]), mode)).start();
        }
    }

    private static void run(String bootstrap, String queue, long workMs, String mode) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap,
                "group.id", queue,
                "share.acknowledgement.mode", "explicit",
                "share.acquire.mode", mode);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(queue));
            while (true) {
                work(consumer, workMs);
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private static void work(KafkaShareConsumer<String, String> consumer, long workMs) throws InterruptedException {
        List<ConsumerRecord<String, String>> jobs = new ArrayList<>();
        consumer.poll(Duration.ofSeconds(1)).forEach(jobs::add);
        if (jobs.isEmpty()) {
            return;
        }
        printEvent("received", jobs);
        Thread.sleep(workMs + jobs.stream().mapToLong(job -> Long.parseLong(word(job, 1))).sum());
        printEvent("sent", jobs);
        jobs.forEach(job -> consumer.acknowledge(job, AcknowledgeType.valueOf(word(job, 0))));
        Set<Integer> confirmed = new HashSet<>();
        try {
            consumer.commitSync(COMMIT_TIMEOUT).forEach((partition, error) ->
                    error.ifPresentOrElse(System.err::println, () -> confirmed.add(partition.partition())));
        } catch (TimeoutException e) {
            // The client reports a timeout either for each partition, or in this way.
            System.err.println(e);
        }
        jobs.removeIf(job -> !confirmed.contains(job.partition()));
        printEvent("confirmed", jobs);
    }

    private static String word(ConsumerRecord<String, String> job, int index) {
        return job.value().strip().split(" ")[index];
    }

    private static void printEvent(String name, List<ConsumerRecord<String, String>> jobs) {
        StringBuilder line = new StringBuilder(name).append(' ').append(System.currentTimeMillis());
        jobs.forEach(job -> line.append(' ').append(job.key()).append(':').append(job.deliveryCount().orElseThrow()));
        System.out.println(line);
    }
}
