// SPDX-License-Identifier: Apache-2.0

import java.io.FileReader;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes the records that tests/clients/tests/clients/legacy_clients.rs describes, and may read them in a group. Compiles with
 * kafka-clients 0.9 to 1.1.
 *
 * <p>Arguments: a file with the client's settings, {@code write} or {@code write-and-read}, a name, and codecs. Each codec gets
 * the topic NAME-CODEC. The group is called NAME.
 */
public final class LegacyClient {
  private static final int RECORDS = 100;

  public static void main(String[] arguments) throws Exception {
    Properties settings = new Properties();
    settings.load(new FileReader(arguments[0]));
    List<String> topics = new ArrayList<>();
    for (String codec : List.of(arguments).subList(3, arguments.length)) {
      topics.add(arguments[2] + "-" + codec);
      write((Properties) settings.clone(), topics.getLast(), codec);
    }
    if (arguments[1].equals("write-and-read")) {
      read(settings, arguments[2], topics);
    }
  }

  private static String key(int number) {
    return number % 10 == 3 ? null : "key-" + number;
  }

  private static String value(int number) {
    return number % 10 == 7 ? null : ("value-" + number).repeat(3 * number + 1);
  }

  private static ProducerRecord<String, String> record(String topic, int number) throws Exception {
    try {
      Class<?>[] types = {String.class, Integer.class, Long.class, Object.class, Object.class};
      long timestamp = 1_700_000_000_000L + number * 37 % 100;
      return ProducerRecord.class.getConstructor(types).newInstance(topic, 0, timestamp, key(number), value(number));
    } catch (NoSuchMethodException withoutTimestamps) {
      return new ProducerRecord<>(topic, 0, key(number), value(number));
    }
  }

  private static void write(Properties settings, String topic, String codec) throws Exception {
    settings.put("compression.type", codec);
    settings.put("batch.size", "500000");
    settings.put("linger.ms", "200");
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      List<Future<?>> writes = new ArrayList<>();
      for (int number = 0; number < RECORDS; number++) {
        writes.add(producer.send(record(topic, number)));
      }
      for (Future<?> write : writes) {
        write.get();
      }
    }
  }

  private static void read(Properties settings, String group, List<String> topics) {
    settings.put("group.id", group);
    settings.put("auto.offset.reset", "earliest");
    settings.put("enable.auto.commit", "false");
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(topics);
      int count = 0;
      while (count < RECORDS * topics.size()) {
        for (ConsumerRecord<String, String> record : consumer.poll(100)) {
          int number = (int) record.offset();
          if (!Objects.equals(record.key(), key(number)) || !Objects.equals(record.value(), value(number))) {
            throw new AssertionError("unexpected " + record);
          }
          count++;
        }
      }
      consumer.commitSync();
      System.out.println("read " + count + " records");
    }
  }
}
