// SPDX-License-Identifier: Apache-2.0
package suite;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.kafka.common.utils.Utils;

/** The state that the worker shares with the classes that start brokers. */
public final class RunningTest {
    public static final String INTERNALS = "Objects inside Kafka's brokers";
    public static final String CONTROLLERS = "Separate controllers, or KRaft's quorum";
    public static final String PLUGIN = "A Java plugin in the broker";
    public static final String LAYOUT = "Brokers or listeners that `odradek dev` cannot set up";

    static final Queue<AutoCloseable> CLUSTERS = new ConcurrentLinkedQueue<>();
    /** The brokers' log, and what the runner did to them. */
    static final StringBuffer LOG = new StringBuffer();
    static volatile String className;
    static volatile String testName;
    static volatile String obstacle;
    /** Describes a panic or a fatal error of a broker, until the worker has reported it. */
    static volatile String crash;
    /** The settings that a running cluster lacks because the brokers rejected them, or null. */
    static volatile String rejected;
    static volatile boolean hasBrokers;
    static volatile boolean isSettingUp;
    static volatile boolean isTearingDown;

    /** Unlike JUnit's exception for aborted tests, this one is not replaced by a later error of the teardown. */
    static final class NotApplicable extends RuntimeException {
        NotApplicable(String reason) { super(reason); }
    }

    /**
     * Returns the exception that ends the test. The reason is also stored, since a test that swallows the exception must not
     * count as passed. The report groups reasons by their text before the first colon.
     */
    public static RuntimeException notApplicable(String reason) {
        if (obstacle == null && !isTearingDown) obstacle = reason;
        return new NotApplicable(reason);
    }

    static void begin() {
        obstacle = null;
        isSettingUp = true;
        isTearingDown = false;
        hasBrokers = !CLUSTERS.isEmpty();
        if (!hasBrokers) rejected = null;
        LOG.setLength(0);
    }

    static void closeClusters() {
        for (AutoCloseable cluster; (cluster = CLUSTERS.poll()) != null; ) Utils.closeQuietly(cluster, "cluster");
    }
}
