// SPDX-License-Identifier: Apache-2.0
package suite;

import static suite.RunningTest.*;

import java.util.*;

/**
 * Tests that are not applicable, and are skipped before their setup. Other tests end when they meet their obstacle. These would
 * meet it late, or would pass without checking our brokers. A test that shows a difference belongs in known-failures.txt.
 */
final class Exclusions {
    /** A regex for the class, a regex for the method, and the reason. */
    private static final String[][] RULES = {
        {"DelegationTokenEndToEnd.*", ".*", "Delegation tokens"},
        {"(Sasl)?SslAdminIntegrationTest", ".*Token.*|testExpiredTimeStampLargerThanMaxLifeStamp", "Delegation tokens"},
        // With substitutes, these three classes would only repeat SaslScramSslEndToEndAuthorizationTest.
        {"SaslGssapiSslEndToEndAuthorizationTest", ".*", "Kerberos"},
        {"SaslOAuthBearerSslEndToEndAuthorizationTest", ".*", "Unsigned OAuth tokens"},
        {"GroupEndToEndAuthorizationTest", ".*", PLUGIN},
        {"GssapiAuthenticationTest|MultipleListenersWith.*", ".*", "Kerberos"},
        {"SaslMultiMechanismConsumerTest", "testMultipleBrokerMechanisms", "Kerberos"},
        {"kafka.api.CustomQuotaCallbackTest", ".*", PLUGIN},
        {"PlaintextEndToEndAuthorizationTest", "testListenerName", PLUGIN},
        {"SslAdminIntegrationTest", ".*ynchronousAuthorizer.*", PLUGIN},
        {"SslAdminIntegrationTest", "testListNodesFromControllers.*", CONTROLLERS},
        // These expect the test's separate controllers as voters, and all brokers as observers.
        {"DescribeQuorumRequestTest|KRaftClusterTest|MetadataQuorumCommandTest", "testDescribeQuorum.*", CONTROLLERS},
        {"BootstrapControllersIntegrationTest", "testDescribeMetadataQuorum", CONTROLLERS},
        {"ReconfigurableQuorumIntegrationTest", ".*", CONTROLLERS},
        {"EligibleLeaderReplicasIntegrationTest", "test(ElrMember|LastKnownLeader).*", CONTROLLERS + ": most brokers stop"},
        {"AlterUserScramCredentialsRequestTest", "testMetadataVersionTooLow", "A lowered feature level"},
        {"DynamicBrokerReconfigurationTest", ".*", LAYOUT},
        {"RemoteTopicCrudTest", "testCluster(WideDisablement|WithoutTieredStorage).*", LAYOUT + ": a restart with other settings"},
        {"RemoteTopicCrudTest", "testTopicDeletion", PLUGIN + ": it invents the segments to delete"},
        {"MonitorablePluginsIntegrationTest", "testMonitorableServerPlugins", PLUGIN},
        {"AlterLogDirTest", ".*", "Several log directories"},
        {"ControllerMutationQuotaTest", "testSetUnsetQuota|testQuotaMetric", INTERNALS},
        {"kafka.metrics.MetricsTest|BrokerMetricNamesTest", ".*", INTERNALS + ": JMX metrics"},
    };

    static Optional<String> reason(String className, String method) {
        return Arrays.stream(RULES).filter(row -> className.matches("(.*\\.)?(" + row[0] + ")") && method.matches(row[1]))
            .map(row -> row[2]).findFirst();
    }
}
