// SPDX-License-Identifier: Apache-2.0

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** The writer for the Java client, which is idempotent and waits for all replicas by default. src/writer.rs has the contract. */
public final class Writer {
    private static volatile boolean stopped;

    public static void main(String[] args) throws InterruptedException {
        String topic = args[1];
        int partitions = Integer.parseInt(args[2]);
        long interval = TimeUnit.MILLISECONDS.toNanos(Long.parseLong(args[3]));
        Thread input = new Thread(Writer::waitForTheEndOfTheInput);
        input.setDaemon(true);
        input.start();
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            long next = System.nanoTime();
            for (int number = 0; !stopped; number++) {
                for (int partition = 0; partition < partitions; partition++) {
                    send(producer, new ProducerRecord<>(topic, partition, null, Integer.toString(number)));
                }
                next += interval;
                TimeUnit.NANOSECONDS.sleep(next - System.nanoTime());
            }
        }
    }

    private static void send(KafkaProducer<String, String> producer, ProducerRecord<String, String> record) {
        producer.send(record, (metadata, error) -> print(error == null
                ? record.partition() + " " + record.value()
                : "failed: partition " + record.partition() + ", record " + record.value() + ": " + error));
    }

    private static void print(String line) {
        // One system call for each line, so that the caller sees it at once.
        byte[] bytes = (line + "\n").getBytes(StandardCharsets.UTF_8);
        System.out.write(bytes, 0, bytes.length);
        System.out.flush();
    }

    private static void waitForTheEndOfTheInput() {
        try {
            System.in.readAllBytes();
        } catch (IOException e) {
            // The caller has ended.
        }
        stopped = true;
    }
}
