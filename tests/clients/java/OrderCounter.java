// SPDX-License-Identifier: Apache-2.0

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.Properties;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * A Streams application with transactions and a state store. It counts the records in each partition of the topic orders, and
 * writes each record's key with the count so far to the topic counts. The arguments are a file with client settings, and the
 * state directory.
 */
public final class OrderCounter extends ContextualProcessor<String, byte[], String, String> {
    private static final String STORE = "orders";

    public static void main(String[] args) throws IOException {
        Properties settings = new Properties();
        try (var file = Files.newBufferedReader(Path.of(args[0]))) {
            settings.load(file);
        }
        settings.put("application.id", "counter");
        settings.put("state.dir", args[1]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("commit.interval.ms", "500");
        var store = Stores.keyValueStoreBuilder(Stores.inMemoryKeyValueStore(STORE), Serdes.String(), Serdes.Long());
        Topology topology = new Topology()
                .addSource("read", new StringDeserializer(), new ByteArrayDeserializer(), "orders")
                .addProcessor("count", OrderCounter::new, "read")
                .addStateStore(store, "count")
                .addSink("write", "counts", new StringSerializer(), new StringSerializer(), "count");
        KafkaStreams streams = new KafkaStreams(topology, settings);
        streams.setStateListener((state, former) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }

    @Override
    public void process(Record<String, byte[]> order) {
        KeyValueStore<String, Long> store = context().getStateStore(STORE);
        long count = Objects.requireNonNullElse(store.get("count"), 0L) + 1;
        store.put("count", count);
        context().forward(order.withValue(Long.toString(count)));
    }
}
