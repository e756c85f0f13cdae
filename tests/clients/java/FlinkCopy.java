// SPDX-License-Identifier: Apache-2.0

import java.util.Properties;
import org.apache.flink.api.common.TaskInfo;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.typeinfo.TypeHint;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.connector.kafka.source.reader.deserializer.KafkaRecordDeserializationSchema;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * A Flink job that copies a topic with EXACTLY_ONCE, each record to the partition that it came from. It makes a checkpoint each
 * second, and fails three times. Ends after the records that the topic has at the start.
 * Arguments: bootstrap servers, original topic, topic of the copy, transaction timeout in milliseconds or 0 for Flink's.
 */
public final class FlinkCopy {
    private static final int FAILURES = 3;
    /** Records of a subtask until it fails: more than those of a checkpoint, so that each attempt gets further. */
    private static final int RECORDS_TO_FAILURE = 2_500;
    /** Limits a subtask to some 1,000 records per second. */
    private static final int RECORDS_PER_PAUSE = 50;
    private static final long PAUSE_MS = 50;

    private FlinkCopy() {}

    /** Partition, key and value of a record. */
    static final class Reader implements KafkaRecordDeserializationSchema<Tuple3<Integer, byte[], byte[]>> {
        @Override
        public void deserialize(
                ConsumerRecord<byte[], byte[]> record, Collector<Tuple3<Integer, byte[], byte[]>> collector) {
            collector.collect(Tuple3.of(record.partition(), record.key(), record.value()));
        }

        @Override
        public TypeInformation<Tuple3<Integer, byte[], byte[]>> getProducedType() {
            return TypeInformation.of(new TypeHint<>() {});
        }
    }

    static final class Writer implements KafkaRecordSerializationSchema<Tuple3<Integer, byte[], byte[]>> {
        private final String topic;

        Writer(String topic) {
            this.topic = topic;
        }

        @Override
        public ProducerRecord<byte[], byte[]> serialize(
                Tuple3<Integer, byte[], byte[]> record, KafkaSinkContext context, Long timestamp) {
            return new ProducerRecord<>(topic, record.f0, record.f1, record.f2);
        }
    }

    private static final class Failing
            extends RichMapFunction<Tuple3<Integer, byte[], byte[]>, Tuple3<Integer, byte[], byte[]>> {
        private transient int records;
        private transient boolean fails;

        @Override
        public void open(OpenContext context) {
            records = 0;
            TaskInfo task = getRuntimeContext().getTaskInfo();
            // Each subtask restarts alone, so one of them has all failures.
            fails = task.getIndexOfThisSubtask() == 0 && task.getAttemptNumber() < FAILURES;
        }

        @Override
        public Tuple3<Integer, byte[], byte[]> map(Tuple3<Integer, byte[], byte[]> record) throws Exception {
            records++;
            if (records % RECORDS_PER_PAUSE == 0) {
                Thread.sleep(PAUSE_MS);
            }
            if (fails && records == RECORDS_TO_FAILURE) {
                throw new IllegalStateException("failure of the test");
            }
            return record;
        }
    }

    public static void main(String[] args) throws Exception {
        Configuration settings = new Configuration();
        settings.setString("restart-strategy.type", "fixed-delay");
        settings.setString("restart-strategy.fixed-delay.attempts", Integer.toString(FAILURES));
        settings.setString("restart-strategy.fixed-delay.delay", "1 s");
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        environment.enableCheckpointing(1_000);
        KafkaSource<Tuple3<Integer, byte[], byte[]>> source = KafkaSource.<Tuple3<Integer, byte[], byte[]>>builder()
                .setBootstrapServers(args[0])
                .setTopics(args[1])
                .setGroupId("flink")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setBounded(OffsetsInitializer.latest())
                .setDeserializer(new Reader())
                .build();
        Properties producer = new Properties();
        if (!args[3].equals("0")) {
            producer.setProperty("transaction.timeout.ms", args[3]);
        }
        KafkaSink<Tuple3<Integer, byte[], byte[]>> sink = KafkaSink.<Tuple3<Integer, byte[], byte[]>>builder()
                .setBootstrapServers(args[0])
                .setKafkaProducerConfig(producer)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("flink")
                .setRecordSerializer(new Writer(args[2]))
                .build();
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "original").map(new Failing()).sinkTo(sink);
        environment.execute("copy");
        System.out.println("copied");
    }
}
