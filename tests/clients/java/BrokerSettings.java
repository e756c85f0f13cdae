// SPDX-License-Identifier: Apache-2.0
import java.util.TreeMap;
import java.util.regex.Pattern;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.server.config.QuotaConfig;

/** Prints one line for each of Kafka's broker settings. The tests of kafka/model compare our settings with this output. */
public class BrokerSettings {
    /** A validator reveals its bounds only in its description, such as [1,...] or [2,...,10]. */
    private static final Pattern RANGE = Pattern.compile("\\[(-?\\d+),\\.\\.\\.,?(-?\\d*)]");

    public static void main(String[] args) {
        var quotas = QuotaConfig.brokerQuotaConfigs().configKeys();
        var keys = new TreeMap<>(AbstractKafkaConfig.CONFIG_DEF.configKeys());
        keys.putAll(quotas);
        System.out.println("name\ttype\tdefault\tlowest\thighest\tdynamic");
        keys.forEach((name, key) -> {
            var range = RANGE.matcher(String.valueOf(key.validator));
            String bounds = range.matches() ? range.group(1) + "\t" + range.group(2) : "\t";
            String value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            boolean isDynamic = DynamicBrokerConfig.ALL_DYNAMIC_CONFIGS.contains(name) || quotas.containsKey(name);
            System.out.println(name + "\t" + key.type + "\t" + value + "\t" + bounds + "\t" + isDynamic);
        });
    }
}
