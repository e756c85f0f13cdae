// SPDX-License-Identifier: Apache-2.0
package org.apache.kafka.common.test;

import java.util.*;
import org.apache.kafka.common.network.ConnectionMode;
import org.apache.kafka.test.TestSslUtils;

/** Replaces Kafka's class of this name, which only the newer version has. Holds the key stores of one cluster. */
public class SslManager {
    final Map<String, Object> brokerSettings;

    SslManager() throws Exception {
        var trustStore = java.io.File.createTempFile("trusted", ".jks");
        brokerSettings = TestSslUtils.createSslConfig(false, true, ConnectionMode.SERVER, trustStore, "broker");
    }

    public Map<String, Object> createClientSslConfig() {
        Map<String, Object> client = new HashMap<>(brokerSettings);
        client.keySet().removeIf(name -> !name.startsWith("ssl.truststore."));
        return client;
    }
}
