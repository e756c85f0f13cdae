// SPDX-License-Identifier: Apache-2.0
package org.apache.kafka.common.test;

import java.util.*;
import kafka.server.*;
import org.apache.kafka.clients.admin.Admin;
import suite.*;

/** Replaces Kafka's class of this name, on which ClusterInstance and the embedded clusters of Streams and Connect are built. */
public class KafkaClusterTestKit implements AutoCloseable {
    /** Odradek always behaves like Kafka with at least these feature levels. */
    private static final Map<String, Integer> FEATURES =
        Map.of("group.version", 1, "share.version", 1, "streams.version", 1, "transaction.version", 2);

    public static class Builder {
        private final TestKitNodes nodes;
        private final Map<String, String> settings = Settings.defaults();

        public Builder(TestKitNodes nodes) { this.nodes = nodes; }
        public Builder setStandalone(boolean unused) { return this; }
        public Builder setDeleteOnClose(boolean unused) { return this; }
        public Builder setInitialVoterSet(Map<?, ?> unused) { throw RunningTest.notApplicable(RunningTest.CONTROLLERS); }
        public KafkaClusterTestKit build() throws Exception { return new KafkaClusterTestKit(nodes, settings); }

        public Builder setConfigProp(String name, Object value) {
            settings.put(name, Settings.text(value));
            return this;
        }
    }

    private final TestKitNodes nodes;
    private final DevCluster cluster;
    private final Map<Integer, BrokerServer> brokers = new TreeMap<>();
    private final MockFaultHandler faults = new MockFaultHandler("unused");
    private SslManager keyStores;

    private KafkaClusterTestKit(TestKitNodes nodes, Map<String, String> settings) throws Exception {
        this.nodes = nodes;
        // This class starts with an old metadata version only to switch eligible leader replicas on.
        if (!Substitutes.isRunning("EligibleLeaderReplicasIntegrationTest")) FEATURES.forEach((feature, level) -> {
            if (nodes.bootstrapMetadata().featureLevel(feature) < level) throw RunningTest.notApplicable("A lowered feature level: " + feature);
        });
        // Our brokers are also the controllers.
        for (TestKitNode node : nodes.controllerNodes().values())
            node.propertyOverrides().forEach((name, value) -> {
                if (!Settings.isLayout(name)) settings.put(name, value);
            });
        List<String> racks = new ArrayList<>();
        // The brokers of `odradek dev` share all settings but the rack.
        for (TestKitNode node : nodes.brokerNodes().values()) {
            settings.putAll(node.propertyOverrides());
            Optional.ofNullable(settings.remove("broker.rack")).ifPresent(racks::add);
        }
        cluster = new DevCluster(nodes.brokerNodes().size(), racks, configureListener(settings), settings);
        nodes.brokerNodes().forEach((id, node) -> brokers.put(id, new RemoteBroker(cluster, id, node.propertyOverrides()).asBroker()));
    }

    /** Adds the settings that tests expect for their security protocol, and returns the protocol. */
    private String configureListener(Map<String, String> settings) throws Exception {
        String listener = nodes.brokerListenerName().value();
        String protocol = nodes.brokerListenerProtocol().name;
        if (protocol.startsWith("SASL")) {
            settings.putIfAbsent("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
            settings.putIfAbsent("super.users", "User:" + JaasUtils.KAFKA_PLAIN_ADMIN);
            settings.putIfAbsent("sasl.enabled.mechanisms", "PLAIN");
            settings.putIfAbsent("sasl.mechanism.inter.broker.protocol", "PLAIN");
        }
        if (protocol.endsWith("SSL")) {
            keyStores = new SslManager();
            keyStores.brokerSettings.forEach((name, value) -> settings.putIfAbsent(name, Settings.text(value)));
        }
        settings.putIfAbsent("listeners", listener + "://localhost:0");
        settings.putIfAbsent("inter.broker.listener.name", listener);
        settings.putIfAbsent("listener.security.protocol.map", listener + ":" + protocol + ",CONTROLLER:PLAINTEXT");
        for (String entry : settings.get("listener.security.protocol.map").split(","))
            if (entry.startsWith(listener + ":")) return entry.substring(listener.length() + 1);
        return protocol;
    }

    public void format() { }
    public void startup() throws Exception { cluster.start(); }
    public void waitForReadyBrokers() { }
    public String bootstrapServers() { return cluster.bootstrapServers(); }
    public String bootstrapControllers() { throw RunningTest.notApplicable(RunningTest.CONTROLLERS); }
    public Map<Integer, BrokerServer> brokers() { return brokers; }
    public TestKitNodes nodes() { return nodes; }
    public SslManager sslManager() { return keyStores; }
    public MockFaultHandler fatalFaultHandler() { return faults; }
    public MockFaultHandler nonFatalFaultHandler() { return faults; }
    public Admin admin() { return admin(Map.of()); }
    public Admin admin(Map<String, Object> overrides) { return admin(overrides, false); }

    public Admin admin(Map<String, Object> overrides, boolean usesControllers) {
        if (usesControllers) throw RunningTest.notApplicable(RunningTest.CONTROLLERS);
        Map<String, Object> client = cluster.clientSettings();
        client.putAll(overrides);
        return Admin.create(client);
    }

    public Map<Integer, ControllerServer> controllers() {
        return Map.of(nodes.controllerNodes().firstKey(), new RemoteBroker(cluster, 0, Map.of()).asController());
    }

    public void restartBroker(int id, Map<String, Object> changes) {
        if (!changes.isEmpty()) throw RunningTest.notApplicable(RunningTest.LAYOUT + ": a restart with other settings");
        cluster.stopBroker(id);
        cluster.startBroker(id);
    }

    public void restartBrokersWithSwappedClientListenerPorts(int one, int other) {
        throw RunningTest.notApplicable(RunningTest.LAYOUT + ": swapped ports");
    }

    @Override
    public void close() throws Exception { cluster.close(); }
}
