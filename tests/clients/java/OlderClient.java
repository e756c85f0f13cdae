// SPDX-License-Identifier: Apache-2.0

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Creates a topic, writes an aborted and a committed transaction, reads the topic in a group, and prints what it read and the
 * committed offset. Uses only what every version of kafka-clients has had since 2.1.
 *
 * <p>Arguments: the bootstrap servers, and a name for the topic, the group and the transactional id.
 */
public final class OlderClient {
  public static void main(String[] arguments) throws Exception {
    String name = arguments[1];
    Map<String, Object> cluster = Map.of("bootstrap.servers", arguments[0]);
    try (AdminClient admin = AdminClient.create(cluster)) {
      admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).all().get();
      write(new HashMap<>(cluster), name);
      List<String> values = read(new HashMap<>(cluster), name);
      var offsets = admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get();
      boolean isCommitted = offsets.get(new TopicPartition(name, 0)).offset() >= 4;
      System.out.println("read " + values + ", committed " + isCommitted);
    }
  }

  private static void write(Map<String, Object> settings, String name) throws Exception {
    settings.put("transactional.id", name);
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(name, "aborted")).get();
      producer.abortTransaction();
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(name, "first"));
      producer.send(new ProducerRecord<>(name, "second"));
      producer.commitTransaction();
    }
  }

  private static List<String> read(Map<String, Object> settings, String name) {
    settings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
    List<String> values = new ArrayList<>();
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(name));
      while (!values.contains("second")) {
        consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
      }
      consumer.commitSync();
    }
    return values;
  }
}
