// SPDX-License-Identifier: Apache-2.0

import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * A Flink job that copies a topic with EXACTLY_ONCE, each record to the partition that it came from. When the file `stop` appears
 * in its folder, it stops with a savepoint and writes the savepoint's path to the file `savepoint`. If that file exists at the
 * start, the job resumes from the savepoint. Otherwise it starts at the beginning of the topic, whatever its group has committed.
 * Arguments: bootstrap servers, original topic, topic of the copy, folder.
 */
public final class FlinkSavepoint {
    private static final long POLL_MS = 100;

    private FlinkSavepoint() {}

    public static void main(String[] args) throws Exception {
        Path folder = Path.of(args[3]);
        Path stop = folder.resolve("stop");
        Path savepoint = folder.resolve("savepoint");
        boolean resumes = Files.exists(savepoint);
        Configuration settings = new Configuration();
        // Brokers are killed while the job runs.
        settings.setString("restart-strategy.type", "fixed-delay");
        settings.setString("restart-strategy.fixed-delay.attempts", "20");
        if (resumes) {
            settings.setString("execution.state-recovery.path", Files.readString(savepoint));
            settings.setString("execution.state-recovery.ignore-unclaimed-state", "true");
        }
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
        environment.enableCheckpointing(1_000);
        KafkaSource<Tuple3<Integer, byte[], byte[]>> source = KafkaSource.<Tuple3<Integer, byte[], byte[]>>builder()
                .setBootstrapServers(args[0])
                .setTopics(args[1])
                .setGroupId("flink")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setDeserializer(new FlinkCopy.Reader())
                .build();
        KafkaSink<Tuple3<Integer, byte[], byte[]>> sink = KafkaSink.<Tuple3<Integer, byte[], byte[]>>builder()
                .setBootstrapServers(args[0])
                // Flink asks for one hour, which Apache Kafka rejects by default.
                .setProperty("transaction.timeout.ms", "900000")
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("flink")
                .setRecordSerializer(new FlinkCopy.Writer(args[2]))
                .build();
        // The sink's state names transactions of the old cluster. The stop has committed them, so a new uid drops that state.
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "original").uid("source")
                .sinkTo(sink).uid(resumes ? "new-sink" : "sink");
        JobClient job = environment.executeAsync("copy");
        var result = job.getJobExecutionResult();
        while (!Files.deleteIfExists(stop)) {
            if (result.isDone()) {
                throw new IllegalStateException("the job has ended: " + result.get());
            }
            Thread.sleep(POLL_MS);
        }
        String path = job.stopWithSavepoint(false, folder.toUri().toString(), SavepointFormatType.CANONICAL).get();
        Files.writeString(savepoint, path);
        System.exit(0);
    }
}
