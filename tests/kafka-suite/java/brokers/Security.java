// SPDX-License-Identifier: Apache-2.0
package suite;

import java.io.*;
import java.net.Socket;
import java.nio.file.*;
import java.security.*;
import java.util.*;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;
import org.apache.kafka.common.test.JaasUtils;

/** Translates a test's key stores and JAAS configuration for `odradek dev`, and for the runner's own connections. */
final class Security {
    private final String protocol;
    private final Map<String, String> settings;
    /** Null without SASL. */
    final String mechanism;
    /** The user that Kafka's brokers would have among each other. */
    final String user;
    final String password;
    final Map<String, String> otherUsers = new TreeMap<>();
    private SSLContext tls;

    Security(String protocol, Map<String, String> settings) {
        this.protocol = protocol;
        this.settings = settings;
        mechanism = protocol.startsWith("SASL") ? setting("sasl.enabled.mechanisms", "PLAIN") : null;
        if (mechanism != null && !mechanism.matches("PLAIN|SCRAM-SHA-\\d+"))
            throw RunningTest.notApplicable(mechanism.contains("GSSAPI") ? "Kerberos" : RunningTest.LAYOUT + ": " + mechanism);
        Map<String, String> login = new HashMap<>();
        Pattern.compile("([\\w-]+)=\"([^\"]*)\"").matcher(setting("sasl.jaas.config", "")).results()
            .forEach(option -> login.put(option.group(1), option.group(2)));
        if (login.isEmpty()) login.put("user_" + JaasUtils.KAFKA_PLAIN_USER1, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);
        user = login.getOrDefault("username", JaasUtils.KAFKA_PLAIN_ADMIN);
        password = login.getOrDefault("password", JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD);
        login.forEach((name, value) -> {
            if (mechanism != null && name.startsWith("user_")) otherUsers.put(name.substring("user_".length()), value);
        });
        otherUsers.remove(user);
    }

    /** The setting may have the prefix of a listener. */
    private String setting(String name, String fallback) {
        return settings.keySet().stream().filter(key -> key.endsWith(name) && !key.contains(".controller."))
            .findFirst().map(settings::get).orElse(fallback);
    }

    List<String> options() {
        List<String> options = new ArrayList<>(List.of("--security-protocol", protocol));
        if (mechanism != null) options.addAll(List.of("--sasl-mechanism", mechanism, "--user", user + ":" + password));
        if (protocol.equals("SSL") && setting("ssl.client.auth", "").equals("required")) options.add("--client-certificate");
        return options;
    }

    /** `odradek dev` reuses the certificates that it finds, so the test's trust store stays valid (cli/src/dev/certificates.rs). */
    void writeCertificates(Path directory) throws IOException, GeneralSecurityException {
        if (!protocol.endsWith("SSL")) return;
        // Kafka's own loader knows all formats of stores.
        var stores = new DefaultSslEngineFactory();
        stores.configure(new ConfigDef().withClientSslSupport().parse(settings));
        tls = stores.sslContext();
        KeyStore keys = stores.keystore();
        KeyStore trusted = stores.truststore();
        if (keys == null || trusted == null) throw RunningTest.notApplicable(RunningTest.LAYOUT + ": stores for each listener");
        String alias = keys.aliases().nextElement();
        char[] keyPassword = setting("ssl.key.password", "").toCharArray();
        StringBuilder authorities = new StringBuilder();
        for (String one : Collections.list(trusted.aliases())) authorities.append(pem("CERTIFICATE", trusted.getCertificate(one).getEncoded()));
        Files.createDirectories(directory);
        Files.writeString(directory.resolve("ca.crt"), authorities);
        Files.writeString(directory.resolve("broker.crt"), pem("CERTIFICATE", keys.getCertificate(alias).getEncoded()));
        Files.writeString(directory.resolve("broker.key"), pem("PRIVATE KEY", keys.getKey(alias, keyPassword).getEncoded()));
        Files.writeString(directory.resolve("broker.hosts"), "localhost\n127.0.0.1\n::1");
    }

    private static String pem(String label, byte[] content) {
        return "-----BEGIN %s-----\n%s\n-----END %1$s-----\n".formatted(label, Base64.getMimeEncoder().encodeToString(content));
    }

    Socket connect(int port) throws IOException {
        Socket socket = tls == null ? new Socket("127.0.0.1", port) : tls.getSocketFactory().createSocket("127.0.0.1", port);
        socket.setTcpNoDelay(true);
        socket.setSoTimeout(Wire.TIMEOUT_MS);
        if (mechanism != null) Wire.logIn(socket, mechanism, user, password);
        return socket;
    }

    Map<String, Object> clientSettings() {
        Map<String, Object> client = new HashMap<>(Map.of("security.protocol", protocol, "ssl.endpoint.identification.algorithm", ""));
        settings.forEach((name, value) -> {
            if (name.matches("ssl\\.(key|keystore|truststore)\\..*")) client.put(name, value);
        });
        if (mechanism == null) return client;
        client.put("sasl.mechanism", mechanism);
        client.put("sasl.jaas.config", "org.apache.kafka.common.security.%sLoginModule required username=\"%s\" password=\"%s\";"
            .formatted(mechanism.equals("PLAIN") ? "plain.Plain" : "scram.Scram", user, password));
        return client;
    }
}
