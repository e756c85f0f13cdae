// SPDX-License-Identifier: Apache-2.0
package suite;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.util.*;
import org.junit.jupiter.api.extension.*;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;
import org.opentest4j.TestAbortedException;

/**
 * Reads one job from each line of stdin, runs its class, and writes events to stdout, both as JSON. Classes run one at a
 * time, because many of them change System.out or the JAAS configuration.
 */
public class Worker implements TestExecutionListener, ExecutionCondition, BeforeTestExecutionCallback, AfterTestExecutionCallback {
    /** A class, a regex for the tests to run, and the tests that already have a result. */
    public record Job(String name, String only, Set<String> done) { }

    private static final ObjectMapper JSON = new ObjectMapper();
    private static final PrintStream EVENTS = new PrintStream(new FileOutputStream(FileDescriptor.out), true);
    private static final boolean IS_CONTROL = System.getProperty("suite.program") == null;
    private static final String NOT_SELECTED = "not selected";
    private static final String EXCLUDED = "excluded: ";
    /** Threads of clients that a test has not closed. They would try to reconnect during all later classes. */
    private static final String CLIENT_THREADS = "kafka-.*thread.*|consumer_background.*|.*StreamThread.*|DistributedHerder.*";
    private static Job job;

    public static void main(String[] arguments) throws IOException {
        BufferedReader jobs = new BufferedReader(new InputStreamReader(System.in));
        PrintStream log = System.err;
        // Kafka's own filter would leave out the tests that are tagged as flaky.
        Launcher launcher = LauncherFactory.create(LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build());
        for (String line; (line = jobs.readLine()) != null; ) {
            System.setIn(InputStream.nullInputStream());
            System.setOut(log);
            System.setErr(log);
            job = JSON.readValue(line, Job.class);
            RunningTest.className = job.name();
            launcher.execute(LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(job.name()))
                .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                .configurationParameter("junit.jupiter.execution.timeout.default", "300 s").build(), new Worker());
            // A cluster that all tests of the class share delivers its log only now.
            log.print(RunningTest.LOG);
            boolean hasLeaked = Thread.getAllStackTraces().keySet().stream().anyMatch(one -> one.getName().matches(CLIENT_THREADS));
            send(Map.of("event", "end", "reusable", !hasLeaked));
        }
        Runtime.getRuntime().halt(0);
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        String name = name(context.getUniqueId());
        boolean isTest = context.getUniqueId().matches(".*\\[(method|test-template-invocation):[^/]*");
        boolean isLeftOut = isTest && (job.done().contains(name) || !name.matches(".*(" + job.only() + ").*"));
        if (isLeftOut) return ConditionEvaluationResult.disabled(NOT_SELECTED);
        Optional<String> exclusion = isTest && !IS_CONTROL ? Exclusions.reason(job.name(), name.split("/")[0]) : Optional.empty();
        return exclusion.map(reason -> ConditionEvaluationResult.disabled(EXCLUDED + reason)).orElse(ConditionEvaluationResult.enabled(""));
    }

    @Override
    public void beforeTestExecution(ExtensionContext context) {
        RunningTest.isSettingUp = false;
    }

    @Override
    public void afterTestExecution(ExtensionContext context) {
        RunningTest.isTearingDown = true;
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        RunningTest.begin();
        RunningTest.testName = name(test.getUniqueId());
        if (!test.isTest()) return;
        System.err.println("=== " + job.name() + " " + name(test.getUniqueId()));
        send(Map.of("event", "start", "test", name(test.getUniqueId())));
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        if (reason.startsWith(EXCLUDED)) report(test, "not applicable", reason.substring(EXCLUDED.length()), "");
        else if (!reason.equals(NOT_SELECTED)) report(test, "not applicable", "Kafka itself skips the test: " + reason, "");
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        // If a test fails during its setup, Kafka's extension does not close the cluster.
        if (test.getDisplayName().contains("Type=Raft") || test.getParentId().isEmpty()) RunningTest.closeClusters();
        Throwable error = result.getThrowable().orElse(null);
        StringWriter text = new StringWriter();
        if (error != null) error.printStackTrace(new PrintWriter(text));
        if (RunningTest.obstacle != null) text.append("first obstacle: " + RunningTest.obstacle + "\n");
        String trace = text.toString().replaceAll("\t+at (org.junit|java.base).*\n", "");
        if (RunningTest.crash != null) {
            report(test, "failed", "A broker crashed: " + RunningTest.crash, trace);
            RunningTest.crash = null;
        } else if (error != null) {
            String reason = whyNotApplicable(error);
            report(test, reason == null ? "failed" : "not applicable", reason == null ? error.toString() : reason, trace);
        } else if (test.isTest()) {
            if (RunningTest.obstacle != null) report(test, "not applicable", RunningTest.obstacle, "");
            else if (!RunningTest.hasBrokers && !IS_CONTROL) report(test, "not applicable", "The test starts no broker", "");
            else if (RunningTest.rejected != null) report(test, "failed", "Passes only without the rejected " + RunningTest.rejected, "");
            else report(test, "passed", "", "");
        }
    }

    /** Returns null for a failure. An obstacle excuses only the error that it has caused. */
    private static String whyNotApplicable(Throwable error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause())
            if (cause instanceof RunningTest.NotApplicable) return cause.getMessage();
        // The libraries of the Kerberos server are not installed.
        if (IS_CONTROL && Arrays.toString(error.getStackTrace()).contains("MiniKdc")) return "Kerberos";
        if (error instanceof NoSuchMethodError && error.getMessage().matches(".*(KafkaClusterTestKit|Test\\.(faultHandler|newKRaft)).*"))
            return RunningTest.INTERNALS + ": " + error.getMessage();
        // Once our brokers run, an assumption may fail because of their answers.
        return error instanceof TestAbortedException && !RunningTest.hasBrokers ? "Kafka itself skips the test: " + error.getMessage() : null;
    }

    private static void report(TestIdentifier test, String verdict, String message, String trace) {
        String details = verdict.equals("passed") ? "" : test.getDisplayName() + "\n" + trace + RunningTest.LOG;
        send(Map.of("event", "result", "test", name(test.getUniqueId()), "verdict", verdict, "message", message, "details", details));
    }

    /** For example `testSeek`, or `testSeek/2` for the second set of parameters. `(class)` stands for the class's own setup. */
    private static String name(String uniqueId) {
        String name = uniqueId.replaceAll("^\\[engine:[^]]*](/\\[class[^]]*])?/?|\\[[a-z-]+:#?|\\([^)]*\\)|]", "");
        return name.isEmpty() ? "(class)" : name;
    }

    private static void send(Map<String, Object> event) {
        EVENTS.println(JSON.valueToTree(event).toString());
    }
}
