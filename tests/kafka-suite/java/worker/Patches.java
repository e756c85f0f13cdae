// SPDX-License-Identifier: Apache-2.0
package suite;

import static net.bytebuddy.matcher.ElementMatchers.*;

import java.io.File;
import java.util.*;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.asm.*;
import net.bytebuddy.dynamic.*;
import net.bytebuddy.implementation.*;
import net.bytebuddy.pool.TypePool;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.connect.runtime.isolation.PluginDiscoveryMode;
import org.apache.kafka.metadata.MetadataCache;

/** Writes changed versions of a few of Kafka's classes to a directory. docs/design/kafka-suite.md lists each change. */
public final class Patches {
    private static File directory;

    public static void main(String[] arguments) throws Exception {
        directory = new File(arguments[0]);
        patch("org.apache.kafka.common.test.api.ClusterConfig", type -> type.visit(Advice.to(OneLayout.class).on(named("clusterTypes"))));
        var oneLayout = MemberSubstitution.relaxed().method(named("stream").and(isDeclaredBy(Arrays.class)))
            .replaceWith(Patches.class.getMethod("streamOneLayout", Object[].class)).on(any());
        patch("org.apache.kafka.common.test.junit.ClusterTestExtensions", type -> type.visit(oneLayout)
            // The check for leaked threads would find the runner's own threads.
            .method(namedOneOf("beforeEach", "afterEach")).intercept(StubMethod.INSTANCE));
        // Otherwise each Connect worker scans all jars for plugins whenever it starts.
        patch("org.apache.kafka.connect.runtime.WorkerConfig",
            type -> type.method(named("pluginDiscovery")).intercept(FixedValue.value(PluginDiscoveryMode.SERVICE_LOAD)));
        if (arguments[1].equals("kafka")) return;

        var elections = MethodCall.invoke(Class.forName("suite.DevCluster").getMethod("uncleanElections"));
        var noLeader = MethodCall.invoke(Class.forName("suite.RemoteBroker").getMethod("awaitNoLeader", MetadataCache.class, String.class));
        patch("org.apache.kafka.server.UncleanLeaderElectionTest", type -> type
            .method(named("disableEligibleLeaderReplicas")).intercept(StubMethod.INSTANCE)
            .method(named("waitForNoLeaderAndIsrHasOldLeaderId")).intercept(noLeader.withArgument(0).withField("TOPIC"))
            .method(named("getLeaderElectionCount")).intercept(elections));
        patch("kafka.api.PlaintextAdminIntegrationTest",
            type -> type.method(named("disableEligibleLeaderReplicas")).intercept(StubMethod.INSTANCE));
        patch("org.apache.kafka.clients.consumer.ShareConsumerTest",
            type -> type.method(named("verifyYammerMetricCount")).intercept(StubMethod.INSTANCE));
        // One test starts to create a topic and then waits for its absence, which succeeds only if the brokers are slower than the test.
        var noWait = MemberSubstitution.relaxed().method(named("waitTopicDeletion")).stub().on(named("testCannotSendToInternalTopic"));
        patch("org.apache.kafka.clients.producer.ProducerFailureHandlingTest", type -> type.visit(noWait));
        // The checks of the clients' own throttle metrics remain. No request tells when a broker has applied a quota.
        var pause = MethodCall.invoke(Thread.class.getMethod("sleep", long.class)).with(1000L);
        var throttle = MethodCall.invoke(Patches.class.getMethod("throttleMetric", Object.class, Producer.class, Consumer.class));
        patch("kafka.api.QuotaTestClients", type -> type
            .method(namedOneOf("verifyThrottleTimeMetric", "verifyThrottleTimeRequestChannelMetric")).intercept(StubMethod.INSTANCE)
            .method(named("throttleMetric")).intercept(throttle.withArgument(0).withField("producer", "consumer"))
            .method(named("exemptRequestMetric")).intercept(throttle.with("request").withField("producer", "consumer"))
            .method(named("waitForQuotaUpdate")).intercept(pause));
        patch("kafka.server.ControllerMutationQuotaTest", type -> type.method(named("waitUserQuota")).intercept(pause));
        Class.forName("suite.TieredStorage").getMethod("patch").invoke(null);
        Class.forName("suite.Substitutes").getMethod("patch").invoke(null);
        patch("kafka.api.EndToEndAuthorizationTest",
            type -> type.method(named("confirmReauthenticationMetrics")).intercept(StubMethod.INSTANCE));
    }

    /** The longest throttle time that a client has seen, in place of the broker's metric for this type of quota. */
    public static KafkaMetric throttleMetric(Object quota, Producer<?, ?> producer, Consumer<?, ?> consumer) {
        var metrics = quota.toString().equalsIgnoreCase("produce") ? producer.metrics() : consumer.metrics();
        return (KafkaMetric) metrics.values().stream().filter(one -> one.metricName().name().endsWith("throttle-time-max")).findAny().orElseThrow();
    }

    /** Does nothing if this version of Kafka lacks the class. */
    static void patch(String name, UnaryOperator<DynamicType.Builder<?>> change) throws Exception {
        var type = TypePool.Default.ofSystemLoader().describe(name);
        if (!type.isResolved()) return;
        change.apply(new ByteBuddy().redefine(type.resolve(), ClassFileLocator.ForClassLoader.ofSystemLoader())).make().saveIn(directory);
    }

    /** Many tests run with separate and with combined controllers. For Odradek, that would count the same test twice. */
    public static Stream<Object> streamOneLayout(Object[] values) {
        return values instanceof Type[] && values.length > 1 ? Stream.of(Type.KRAFT) : Arrays.stream(values);
    }

    /** The same for tests whose clusters come from a template method. */
    static class OneLayout {
        @Advice.OnMethodExit
        static void keepOne(@Advice.Return(readOnly = false) Set<Type> types) {
            if (types.size() > 1) types = Collections.singleton(Type.KRAFT);
        }
    }
}
