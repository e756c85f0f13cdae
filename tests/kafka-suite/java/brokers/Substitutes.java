// SPDX-License-Identifier: Apache-2.0
package suite;

import static net.bytebuddy.matcher.ElementMatchers.*;

import java.security.*;
import java.util.*;
import java.util.function.Supplier;
import kafka.server.QuorumTestHarness;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.implementation.MethodCall;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.common.utils.Utils;

/** Replaces Kerberos and Java plugins in the classes that use them only to give their clients an identity. */
public final class Substitutes {
    static final String PASSWORD = "secret";
    private static final String SCRAM = "SCRAM-SHA-512";
    private static final String BUILDER = "principal.builder.class";
    private static final String AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    /** A test with TLS generates about ten RSA keys, which takes seconds. Keys repeat after this number. */
    private static final int KEY_COUNT = 16;
    private static final Queue<KeyPair> KEYS = new ArrayDeque<>();

    /** Changes the brokers' settings for the running class. */
    static void adapt(Map<String, String> settings) {
        if (replacesKerberos()) settings.putAll(Map.of("sasl.enabled.mechanisms", SCRAM, "sasl.mechanism.inter.broker.protocol", SCRAM));
        if (isRunning("(Sasl)?SslAdminIntegrationTest")) settings.keySet().removeIf(name -> name.startsWith("delegation.token."));
        if (isRunning("Ssl(AdminIntegration|EndToEndAuthorization)Test")) {
            settings.remove(BUILDER);
            settings.put("authorizer.class.name", AUTHORIZER);
            settings.put("super.users", "User:O=A server,CN=localhost;User:O=A client,CN=super-user");
        }
        // The plugins of this class allow everything.
        if (isRunning("AlterUserScramCredentialsRequestTest")) settings.keySet().removeAll(Set.of(BUILDER, "authorizer.class.name"));
        if (isRunning("SaslPlainSslEndToEndAuthorizationTest")) {
            settings.keySet().removeIf(name -> name.equals(BUILDER) || name.endsWith("callback.handler.class"));
            // The passwords that the class's callback handler would accept.
            settings.put("sasl.jaas.config", "username=\"plain-admin\" password=\"broker-password\""
                + " user_plain-user=\"user1-password\" user_plain-user2=\"plain-user2-secret\"");
        }
    }

    /** The users as which a relay logs in for the test's clients: all of them, and the one for the next connection. */
    record RelayedUsers(List<String> all, Supplier<String> next) {
        /** JAAS options for these users and the super user `broker`. */
        String logins() {
            String value = "=\"" + PASSWORD + "\" ";
            return "username=\"broker\" password" + value + String.join("", all.stream().map(user -> "user_" + user + value).toList());
        }
    }

    /** Removes a plugin that names the principals of plaintext clients. Returns null if relays cannot replace a plugin. */
    static RelayedUsers replacePrincipalBuilder(Map<String, String> settings) {
        var client = new RelayedUsers(List.of("client"), () -> "client");
        if (settings.remove(BUILDER, "kafka.api.AbstractAuthorizerIntegrationTest$PrincipalBuilder")) return client;
        if (isRunning("ControllerMutationQuotaTest")) return usersOfPlugin(settings.remove(BUILDER), "ThrottledPrincipal", "UnboundedPrincipal");
        boolean needsSuperUserInSetup = isRunning("\\w+UserScramCredentialsRequestNotAuthorizedTest");
        if (!needsSuperUserInSetup && !isRunning("GroupAuthorizerIntegrationTest|PlaintextEndToEndAuthorizationTest")) return null;
        // Plaintext connections never expire, and a relay does not re-authenticate.
        settings.keySet().removeIf(name -> name.endsWith(BUILDER) || name.equals("connections.max.reauth.ms"));
        settings.putAll(Map.of("authorizer.class.name", AUTHORIZER, "super.users", "User:broker"));
        return needsSuperUserInSetup ? new RelayedUsers(client.all(), () -> RunningTest.isSettingUp ? "broker" : "client") : client;
    }

    /** For a plugin that ignores the connection, and returns the principal that the test has chosen last. */
    private static RelayedUsers usersOfPlugin(String className, String... users) {
        try {
            var plugin = Utils.newInstance(className, KafkaPrincipalBuilder.class);
            return new RelayedUsers(List.of(users), () -> plugin.build(null).getName().replace("ANONYMOUS", "broker"));
        } catch (ClassNotFoundException error) {
            throw new IllegalStateException(error);
        }
    }

    public static boolean isRunning(String classes) {
        return RunningTest.className.matches(".*\\.(" + classes + ")");
    }

    public static boolean replacesKerberos() {
        return isRunning("Sasl(Ssl|Plaintext)ConsumerTest|SaslSslAdminIntegrationTest|UserQuotaTest");
    }

    /** Called by Patches. */
    public static void patch() throws Exception {
        Patches.patch("org.apache.kafka.security.JaasModule", type -> type.visit(Advice.to(ScramLogin.class).on(isConstructor())));
        Patches.patch("org.apache.kafka.security.JaasTestUtils", type -> type.visit(Advice.to(ScramClient.class).on(named("saslConfigs"))));
        Patches.patch("org.apache.kafka.clients.security.GroupAuthorizerIntegrationTest",
            type -> type.visit(Advice.to(UserForGroup.class).on(named("createAcl"))));
        var user = MethodCall.construct(KafkaPrincipal.class.getConstructor(String.class, String.class)).with(KafkaPrincipal.USER_TYPE);
        Patches.patch("kafka.api.SaslPlainSslEndToEndAuthorizationTest", type -> type
            .method(named("clientPrincipal")).intercept(user.with("plain-user"))
            .method(named("kafkaPrincipal")).intercept(user.with("plain-admin")));
        Patches.patch("kafka.api.BaseProducerSendTest", type -> type.visit(Advice.to(TlsConsumer.class).on(named("setUp"))));
        var key = MethodCall.invoke(Substitutes.class.getMethod("nextKey", String.class)).withAllArguments();
        Patches.patch("org.apache.kafka.test.TestSslUtils", type -> type.method(named("generateKeyPair")).intercept(key));
    }

    public static synchronized KeyPair nextKey(String algorithm) throws NoSuchAlgorithmException {
        var generator = KeyPairGenerator.getInstance(algorithm);
        if (!algorithm.equals("RSA")) return generator.generateKeyPair();
        generator.initialize(2048);
        KeyPair key = KEYS.size() < KEY_COUNT ? generator.generateKeyPair() : KEYS.remove();
        KEYS.add(key);
        return key;
    }

    /** Turns the login of `client@EXAMPLE.COM` into the SCRAM user `client`. Security.java reads the `user_` options. */
    static class ScramLogin {
        @Advice.OnMethodEnter
        static void replace(@Advice.Argument(value = 0, readOnly = false) String module, @Advice.Argument(2) Map<String, String> options) {
            if (!module.endsWith("Krb5LoginModule")) return;
            module = "org.apache.kafka.common.security.scram.ScramLoginModule";
            String user = options.get("principal").split("[/@]")[0];
            options.clear();
            options.putAll(Map.of("username", user, "password", PASSWORD, "user_client", PASSWORD, "user_client2", PASSWORD));
        }
    }

    static class ScramClient {
        @Advice.OnMethodExit
        static void replace(@Advice.Return Properties settings) {
            if (replacesKerberos()) settings.put("sasl.mechanism", SCRAM);
        }
    }

    /** The tests of producers read their records back through a second, plaintext listener, which our cluster lacks. */
    static class TlsConsumer {
        @Advice.OnMethodExit
        static void replace(@Advice.This QuorumTestHarness test, @Advice.FieldValue(value = "consumer", readOnly = false) Consumer<?, ?> consumer) {
            if (!isRunning("SslProducerSendTest")) return;
            consumer.close();
            consumer = test.consumerWithBrokerIdentity();
        }
    }

    /** Only a plugin can give a client a principal of the type `Group`. */
    static class UserForGroup {
        @Advice.OnMethodEnter
        static void replace(@Advice.Argument(value = 2, readOnly = false) KafkaPrincipal principal) {
            principal = new KafkaPrincipal(KafkaPrincipal.USER_TYPE, principal.getName());
        }
    }
}
