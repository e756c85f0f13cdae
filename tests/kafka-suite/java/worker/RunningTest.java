// SPDX-License-Identifier: Apache-2.0
package suite;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.kafka.common.utils.Utils;
import org.opentest4j.TestAbortedException;

/** The state that the worker shares with the classes that start brokers. */
public final class RunningTest {
    public static final String INTERNALS = "Objects inside Kafka's brokers";
    public static final String CONTROLLERS = "Separate controllers, or KRaft's quorum";
    public static final String LAYOUT = "Brokers or listeners that `odradek dev` cannot set up";

    static final Queue<AutoCloseable> CLUSTERS = new ConcurrentLinkedQueue<>();
    /** The brokers' log, and what the runner did to them. */
    static final StringBuffer LOG = new StringBuffer();
    static volatile String className;
    static volatile String obstacle;
    static volatile boolean hasBrokers;
    static volatile boolean isTearingDown;

    /**
     * Returns the exception that ends the test. The reason is also stored, since tests wrap or swallow exceptions. The report
     * groups reasons by their text before the first colon.
     */
    public static RuntimeException notApplicable(String reason) {
        // An obstacle during the teardown must not hide a failure of the test itself.
        if (obstacle == null && !isTearingDown) obstacle = reason;
        return new TestAbortedException(reason);
    }

    static void begin() {
        obstacle = null;
        isTearingDown = false;
        hasBrokers = !CLUSTERS.isEmpty();
        LOG.setLength(0);
    }

    static void closeClusters() {
        for (AutoCloseable cluster; (cluster = CLUSTERS.poll()) != null; ) Utils.closeQuietly(cluster, "cluster");
    }
}
