// SPDX-License-Identifier: Apache-2.0
package suite;

import java.util.*;

/** Decides which of a test's broker settings `odradek dev` gets. */
public final class Settings {
    /** Kafka's defaults where ours are documented to differ, and small internal topics, which start faster. */
    private static final Map<String, String> DEFAULTS = Map.of(
        "min.insync.replicas", "1", "default.replication.factor", "1", "transaction.max.timeout.ms", "900000",
        "offsets.topic.num.partitions", "5", "transaction.state.log.num.partitions", "5",
        "share.coordinator.state.topic.num.partitions", "5", "remote.log.storage.system.enable", "false");
    /** Settings for the layout of nodes and listeners, which the options of `odradek dev` replace. */
    private static final String LAYOUT = "(advertised.)?listener.*|log.dirs?|(node|broker).id|broker.rack|process.roles"
        + "|controller.(listener|quorum|socket).*|.*inter.broker.*|(ssl|sasl|unstable)\\..*|security.protocol|metadata.log.dir";
    /** Patterns for NAME=VALUE, each with the reason why a test with this setting is not applicable. */
    private static final String[][] OBSTACLES = {
        {"delegation.token.secret.key=.+", "Delegation tokens"},
        {"log.dirs=.*,.*", "Several log directories"},
        {".*(policy.class.name|principal.builder.class|metrics?.reporters|callback(.handler)?.class|plugin.class)=.+"
            + "|.*assignors=.*\\..*|authorizer.class.name=(?!.*\\.StandardAuthorizer$).+", RunningTest.PLUGIN},
    };
    /** These configure two log directories for all of their tests, although few tests need them. */
    private static final String TOLERANT_CLASSES = ".*\\.PlaintextAdminIntegrationTest";

    public static Map<String, String> defaults() {
        return new TreeMap<>(DEFAULTS);
    }

    /** The text of a value, as in a properties file. */
    public static String text(Object value) {
        if (value instanceof org.apache.kafka.common.config.types.Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof Collection<?> list) return String.join(",", list.stream().map(Settings::text).toList());
        return String.valueOf(value);
    }

    public static boolean isLayout(String name) {
        return name.matches(LAYOUT);
    }

    /** Some tests set names that are no broker settings, such as those of topics. Kafka ignores them, and we reject them. */
    static boolean isKnownToKafka(String name) {
        return org.apache.kafka.server.config.AbstractKafkaConfig.CONFIG_DEF.names().contains(name)
            || name.matches("super.users|allow.everyone.if.no.acl.found");
    }

    /** Ends the test if it needs a setting that Odradek lacks, or removes the setting if the test can do without it. */
    static void checkApplicable(Map<String, String> settings) {
        // These classes test Kafka's plugin that lists remote segments in a topic. They would not use our tiered storage.
        if (RunningTest.className.contains(".remote.")) throw RunningTest.notApplicable(RunningTest.PLUGIN);
        // These tests need a controller that outlives all brokers. Clients would use a spare broker instead of bootstrapping again.
        if (RunningTest.className.endsWith(".ClientRebootstrapTest")) throw RunningTest.notApplicable(RunningTest.CONTROLLERS);
        // The tools' classes also configure this plugin for tests that do not need it.
        if (RunningTest.className.contains(".tools.")) settings.remove("group.streams.topology.description.plugin.class");
        if (RunningTest.className.matches(TOLERANT_CLASSES)) return;
        for (String[] obstacle : OBSTACLES)
            settings.forEach((name, value) -> {
                if ((name + "=" + value).matches(obstacle[0])) throw RunningTest.notApplicable(obstacle[1] + ": " + name);
            });
    }
}
