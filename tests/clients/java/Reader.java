// SPDX-License-Identifier: Apache-2.0

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Reads partition 0 of a topic from its start with read_committed, and prints each value on a line. It runs until it is killed.
 * Compiles with each version of kafka-clients from 0.11 on.
 *
 * <p>Arguments: the bootstrap servers, the topic, and the size of a fetch in bytes.
 */
public final class Reader {
  public static void main(String[] arguments) throws Exception {
    Properties settings = new Properties();
    settings.put("bootstrap.servers", arguments[0]);
    settings.put("max.partition.fetch.bytes", arguments[2]);
    settings.put("isolation.level", "read_committed");
    settings.put("auto.offset.reset", "none");
    settings.put("enable.auto.commit", "false");
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      var partitions = List.of(new TopicPartition(arguments[1], 0));
      consumer.assign(partitions);
      consumer.seekToBeginning(partitions);
      while (true) {
        for (Object record : poll(consumer)) {
          System.out.println(((ConsumerRecord<?, ?>) record).value());
        }
      }
    }
  }

  /** Version 2.0 has added one form of this method, and version 4.0 has removed the other. */
  private static Iterable<?> poll(KafkaConsumer<?, ?> consumer) throws Exception {
    try {
      return (Iterable<?>) KafkaConsumer.class.getMethod("poll", Duration.class).invoke(consumer, Duration.ofSeconds(1));
    } catch (NoSuchMethodException beforeVersion2) {
      return (Iterable<?>) KafkaConsumer.class.getMethod("poll", long.class).invoke(consumer, 1000L);
    }
  }
}
