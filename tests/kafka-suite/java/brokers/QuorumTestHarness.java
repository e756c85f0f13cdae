// SPDX-License-Identifier: Apache-2.0
package kafka.server;

import static scala.jdk.javaapi.CollectionConverters.*;

import java.util.*;
import java.util.stream.*;
import javax.security.auth.login.Configuration;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.common.MetadataVersion;
import org.junit.jupiter.api.*;
import org.junit.jupiter.params.provider.Arguments;
import scala.Option;
import scala.collection.Seq;
import suite.*;

/** Replaces the base class of Kafka's tests in Scala. When a test creates its first broker, all of its brokers start. */
public abstract class QuorumTestHarness implements kafka.utils.Logging {
    private TestInfo info;
    private DevCluster cluster;
    private int size;

    @BeforeEach
    public void setUp(TestInfo info) { this.info = info; }

    @AfterEach
    public void tearDown() throws Exception {
        if (cluster != null) cluster.close();
        cluster = null;
        System.clearProperty("java.security.auth.login.config");
        Configuration.setConfiguration(null);
    }

    public KafkaBroker createBroker(KafkaConfig config, Time time, boolean starts, Option<String> threadPrefix) throws Exception {
        if (time != Time.SYSTEM) throw RunningTest.notApplicable(RunningTest.INTERNALS + ": the clock");
        if (cluster == null) startCluster(config);
        int id = size == 1 ? 0 : config.nodeId();
        if (id >= size) throw RunningTest.notApplicable(RunningTest.LAYOUT + ": broker id " + id);
        if (starts) cluster.startBroker(id);
        return new RemoteBroker(cluster, id, config.rack().map(rack -> Map.of("broker.rack", rack)).orElse(Map.of())).asBroker();
    }

    private void startCluster(KafkaConfig first) throws Exception {
        if (!((Object) this instanceof kafka.integration.KafkaServerTestHarness test))
            throw RunningTest.notApplicable(RunningTest.LAYOUT + ": brokers that are added one by one");
        Map<String, String> settings = Settings.defaults();
        // These tests rely on each broker being a coordinator for some transactional id.
        settings.put("transaction.state.log.num.partitions", "50");
        first.originals().forEach((name, value) -> settings.put(name, Settings.text(value)));
        kraftControllerConfigs(info).head().forEach((name, value) -> {
            // The controller has other super users and key stores for its own listener.
            if (!name.toString().matches("super.users|ssl\\..*") || !settings.containsKey(name)) settings.put((String) name, Settings.text(value));
        });
        String protocol = test.securityProtocol().name;
        // A listener of `odradek dev` has one mechanism, so it gets the one that the test's clients use.
        if (test.clientSaslProperties().isDefined())
            settings.put("sasl.enabled.mechanisms", test.clientSaslProperties().get().getProperty("sasl.mechanism"));
        var logins = protocol.startsWith("SASL") ? Configuration.getConfiguration().getAppConfigurationEntry("KafkaServer") : null;
        if (logins == null && protocol.startsWith("SASL"))
            logins = Configuration.getConfiguration().getAppConfigurationEntry(test.listenerName().value().toLowerCase(Locale.ROOT) + ".KafkaServer");
        // Where the brokers have different logins, the clients' mechanism comes last.
        if (logins != null)
            settings.put("sasl.jaas.config", logins[logins.length - 1].getOptions().entrySet().stream()
                .map(option -> option.getKey() + "=\"" + option.getValue() + "\"").collect(Collectors.joining(" ")));
        List<KafkaConfig> configs = asJava(test.configs());
        size = configs.size();
        cluster = new DevCluster(size, configs.stream().flatMap(one -> one.rack().stream()).toList(), protocol, settings);
        cluster.start();
    }

    /** Only for Substitutes. */
    public Consumer<byte[], byte[]> consumerWithBrokerIdentity() {
        Map<String, Object> settings = cluster.clientSettings();
        settings.putAll(Map.of("group.id", "group", "group.protocol", groupProtocolFromTestParameters().name(), "auto.offset.reset", "earliest"));
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    public ControllerServer controllerServer() {
        if (cluster == null) throw RunningTest.notApplicable(RunningTest.CONTROLLERS);
        return new RemoteBroker(cluster, 0, Map.of()).asController();
    }

    public Time createBroker$default$2() { return Time.SYSTEM; }
    public boolean createBroker$default$3() { return true; }
    public Option<String> createBroker$default$4() { return Option.empty(); }
    public Seq<ControllerServer> controllerServers() { return asScala(List.<ControllerServer>of()); }
    public Seq<Properties> kraftControllerConfigs(TestInfo info) { return asScala(List.of(new Properties())); }
    public SecurityProtocol controllerListenerSecurityProtocol() { return SecurityProtocol.PLAINTEXT; }
    public MetadataVersion metadataVersion() { return MetadataVersion.latestTesting(); }
    public void shutdownKRaftController() { throw RunningTest.notApplicable(RunningTest.CONTROLLERS); }
    public Option<GroupProtocol> maybeGroupProtocolSpecified() { return kafka.utils.TestInfoUtils.maybeGroupProtocolSpecified(info); }
    public GroupProtocol groupProtocolFromTestParameters() { return maybeGroupProtocolSpecified().get(); }
    public static Stream<Arguments> getTestGroupProtocolParametersAll() { return Stream.of("classic", "consumer").map(Arguments::of); }
    public static Stream<Arguments> getTestGroupProtocolParametersClassicGroupProtocolOnly() { return Stream.of(Arguments.of("classic")); }
    public static Stream<Arguments> getTestGroupProtocolParametersConsumerGroupProtocolOnly() { return Stream.of(Arguments.of("consumer")); }
    public String logIdent() { return null; }
    public void logIdent_$eq(String unused) { }
}
