// SPDX-License-Identifier: Apache-2.0
package suite;

import java.io.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.nio.channels.*;
import java.nio.file.*;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.message.DescribeUserScramCredentialsRequestData;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.test.TestUtils;

/** One process of `odradek dev`. Waits that have no timeout here end when the runner kills a silent worker. */
public final class DevCluster implements AutoCloseable {
    /** A worker has 256 ports. Each cluster takes a block: 16 ports for clients, and 16 for metrics. */
    private static final int BLOCKS = 8, BLOCK_PORTS = 32, METRICS_OFFSET = 16;
    /** Each NAME=VALUE that the program has rejected. Tests run without these settings, but cannot pass. */
    private static final Set<String> REJECTED = ConcurrentHashMap.newKeySet();
    private static final Pattern CRASH = Pattern.compile("(panicked at|odradek dev: broker \\d+ failed).*");
    private static int nextBlock;

    final int size;
    final Map<String, String> settings;
    final Set<Integer> stopped = ConcurrentHashMap.newKeySet();
    /** The tests of unclean elections stop most of their brokers. Three spare ones stand in for Kafka's separate controller. */
    private final int spares = RunningTest.className.matches(".*\\.(UncleanLeaderElection|LeaderElectionCommand)Test")
        || RunningTest.testName.startsWith("testElectUnclean") ? 3 : 0;
    private final List<String> racks;
    private final Security security;
    private final Substitutes.RelayedUsers relayedUsers;
    private final boolean isRelayed;
    private final List<Relay> relays = new ArrayList<>();
    private final Map<Integer, Socket> connections = new ConcurrentHashMap<>();
    private volatile Process process;
    private boolean hasStarted;
    private Admin admin;
    private Bucket bucket;
    private Path directory;
    private int port;

    public DevCluster(int size, List<String> racks, String protocol, Map<String, String> settings) {
        this.size = size;
        this.racks = racks;
        this.settings = settings;
        Substitutes.adapt(settings);
        TieredStorage.adapt(settings);
        relayedUsers = Substitutes.replacePrincipalBuilder(settings);
        isRelayed = relayedUsers != null;
        if (size == 0) throw RunningTest.notApplicable(RunningTest.CONTROLLERS);
        security = isRelayed ? new Security("SASL_PLAINTEXT", Map.of("sasl.jaas.config", relayedUsers.logins())) : new Security(protocol, settings);
        Settings.checkApplicable(settings);
    }

    public synchronized void start() throws IOException, GeneralSecurityException, InterruptedException {
        if (process != null) return;
        RunningTest.CLUSTERS.add(this);
        RunningTest.hasBrokers = true;
        directory = Files.createTempDirectory("dev");
        security.writeCertificates(directory.resolve("data-security"));
        for (int attempts = settings.size() + BLOCKS; !launch(); attempts--) {
            String log = Files.readString(directory.resolve("log"));
            if (attempts == 0 || !log.contains("in use") && !dropRejectedSetting(log)) throw new IOException("odradek dev did not start: " + log);
        }
        // Each broker takes four ports: two listeners, the clients' relay, and the super user's relay for bootstrapping.
        for (int broker = 0; isRelayed && broker < size; broker++) {
            int extra = port + 2 * size + broker;
            relays.add(new Relay("127.0.0.1", port(broker, ""), port + broker, relayedUsers.next()));
            relays.add(new Relay("127.0.0.2", extra, extra, () -> "broker"));
            relays.add(new Relay("127.0.0.1", port(broker, "BROKER"), extra, () -> "broker"));
        }
        var kind = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096);
        security.otherUsers.forEach((user, password) ->
            await(admin().alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user, kind, password))).all()));
        // Clients do not retry a failed login.
        if (size > 1 && !security.otherUsers.isEmpty())
            TestUtils.waitForCondition(() -> IntStream.range(0, size).allMatch(this::knowsUsers), "a broker lacks the test's users");
    }

    private boolean knowsUsers(int broker) {
        var request = new DescribeUserScramCredentialsRequest.Builder(new DescribeUserScramCredentialsRequestData()).build();
        var known = ((DescribeUserScramCredentialsResponse) ask(broker, request)).data().results();
        return known.stream().map(one -> one.user()).toList().containsAll(security.otherUsers.keySet());
    }

    /** Returns whether the brokers are ready. */
    private boolean launch() throws IOException, InterruptedException {
        port = Integer.getInteger("suite.port") + nextBlock++ % BLOCKS * BLOCK_PORTS;
        List<String> command = new ArrayList<>(List.of(System.getProperty("suite.program"), "dev", "--brokers", "" + (size + spares),
            "--listen", "127.0.0.1:" + port, "--advertise", "localhost:" + port(0, ""), "--http", "127.0.0.1:" + (port + METRICS_OFFSET),
            "--no-console", "--no-registry", "--no-rest-proxy", "--data-dir", directory + "/data", "--control", directory + "/control",
            "--log-level", System.getProperty("suite.level")));
        command.addAll(security.options());
        if (Boolean.getBoolean("suite.tiered")) command.add("--tier-new-topics");
        if (!racks.isEmpty()) command.addAll(List.of("--racks", String.join(",", racks)));
        if (isRelayed) command.addAll(List.of("--extra-listener", "127.0.0.2:" + (port + 2 * size)));
        List<String> pairs = settings.keySet().stream().filter(name -> !Settings.isLayout(name)).map(this::pair).toList();
        for (String pair : pairs) if (!REJECTED.contains(pair)) command.addAll(List.of("--set", pair));
        process = new ProcessBuilder(command).redirectError(directory.resolve("log").toFile()).start();
        if (process.inputReader().readLine() == null) {
            process.waitFor();
            return false;
        }
        List<String> rejected = settings.keySet().stream().filter(Settings::isKnownToKafka).map(this::pair).filter(REJECTED::contains).toList();
        if (!rejected.isEmpty()) RunningTest.rejected = rejected.toString();
        RunningTest.LOG.append("rejected settings: " + rejected + "\n");
        hasStarted = true;
        return true;
    }

    private String pair(String name) {
        return name + "=" + settings.get(name);
    }

    /** Drops the first setting that the error names. Returns false if it names none. */
    private boolean dropRejectedSetting(String log) {
        int start = log.lastIndexOf("odradek: --set");
        if (start < 0) return false;
        // The error about an unknown name ends with a list of the known ones.
        String error = log.substring(start).split("; supported: ")[0];
        for (String word : error.split("[^\\w.]+"))
            if (settings.containsKey(word) && REJECTED.add(pair(word))) return true;
        // Errors shorten long names.
        for (String name : settings.keySet())
            if (name.length() >= 60 && error.contains(name.substring(0, 60)) && REJECTED.add(pair(name))) return true;
        return false;
    }

    int port(int broker, String listener) {
        if (!isRelayed) return port + broker;
        return port + (listener.matches(".*(BROKER|SERVER).*") ? 3 : 1) * size + broker;
    }

    Path dataDirectory(int broker) {
        if (directory == null) throw RunningTest.notApplicable(RunningTest.INTERNALS + ": a broker before its start");
        return directory.resolve(size == 1 ? "data" : "data/broker-" + broker);
    }

    synchronized Bucket bucket() {
        if (bucket != null) return bucket;
        Path prefix = directory.resolve("data/bucket").resolve(await(admin().describeCluster().clusterId()));
        return bucket = new Bucket(prefix, topic -> await(admin().describeTopics(List.of(topic)).allTopicNames()).get(topic).topicId());
    }

    public String bootstrapServers() {
        return IntStream.range(0, size).mapToObj(id -> "localhost:" + port(id, "")).collect(Collectors.joining(","));
    }

    /** The settings of a client that has the brokers' own identity. */
    public Map<String, Object> clientSettings() {
        Map<String, Object> client = isRelayed ? new HashMap<>() : security.clientSettings();
        client.put("bootstrap.servers", isRelayed ? "127.0.0.1:" + port(0, "BROKER") : bootstrapServers());
        return client;
    }

    synchronized Admin admin() {
        if (admin == null) admin = Admin.create(clientSettings());
        return admin;
    }

    static <T> T await(KafkaFuture<T> future) {
        return future.toCompletionStage().toCompletableFuture().join();
    }

    /** Tries twice, since the broker may have closed the previous connection. */
    synchronized AbstractResponse ask(int broker, AbstractRequest request) {
        for (boolean isRetry = false; ; isRetry = true) {
            try {
                if (!connections.containsKey(broker)) connections.put(broker, security.connect(port + broker));
                return Wire.call(connections.get(broker), request);
            } catch (IOException error) {
                Utils.closeQuietly(connections.remove(broker), "connection");
                if (isRetry) throw new UncheckedIOException(error);
            }
        }
    }

    public void stopBroker(int broker) {
        // These tests switch the controlled shutdown off, and need all brokers back within 6 s. Our clean shutdowns take longer.
        boolean isUrgent = RunningTest.testName.contains("SubscribeWhenTopicUnavailable");
        // A clean shutdown of each broker after each test would only take time.
        if (process != null && stopped.add(broker)) control(isUrgent || RunningTest.isTearingDown ? "kill" : "stop", broker, true);
    }

    public void startBroker(int broker) {
        // Without a majority, the broker may not become ready until the test has started further brokers.
        if (stopped.remove(broker)) control("restart", broker, 2 * stopped.size() < size + spares);
    }

    /** Does what `odradek dev broker VERB` does, without the cost of a process. */
    private void control(String verb, int broker, boolean waits) {
        RunningTest.LOG.append(java.time.Instant.now() + " " + verb + " broker " + broker + "\n");
        try (var channel = SocketChannel.open(UnixDomainSocketAddress.of(directory.resolve("control")))) {
            channel.write(ByteBuffer.wrap("{\"verb\":\"%s\",\"broker\":%d}\n".formatted(verb, broker).getBytes()));
            if (!waits) return;
            String response = new BufferedReader(Channels.newReader(channel, "UTF-8")).readLine();
            if (response == null || response.startsWith("{\"error")) throw new IOException(verb + " " + broker + ": " + response);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** The number of unclean elections in the running test's cluster, from the metrics of its running brokers. */
    public static long uncleanElections() throws IOException {
        DevCluster cluster = running();
        long count = 0;
        for (int broker = 0; broker < cluster.size + cluster.spares; broker++) {
            if (cluster.stopped.contains(broker)) continue;
            count += cluster.metric(broker, "kafka_controller_controllerstats_uncleanleaderelections_total").orElse(0);
        }
        return count;
    }

    /** The cluster of a test that has only one. */
    static DevCluster running() {
        return (DevCluster) RunningTest.CLUSTERS.element();
    }

    /** The sum of a metric's series on one broker. It is empty if the broker reports no such series. */
    OptionalLong metric(int broker, String name) throws IOException {
        try (var page = URI.create("http://127.0.0.1:" + (port + METRICS_OFFSET + broker) + "/metrics").toURL().openStream()) {
            return new String(page.readAllBytes()).lines().filter(line -> line.startsWith(name))
                .mapToLong(line -> (long) Double.parseDouble(line.substring(line.lastIndexOf(' ')))).reduce(Long::sum);
        }
    }

    @Override
    public synchronized void close() throws IOException {
        RunningTest.CLUSTERS.remove(this);
        if (process == null) return;
        if (hasStarted && !process.isAlive()) RunningTest.crash = "odradek dev exited with status " + process.exitValue();
        // Unlike waitFor, this also works in a thread that the test has interrupted.
        process.destroyForcibly().onExit().join();
        process = null;
        if (admin != null) admin.close(Duration.ZERO);
        for (Relay relay : relays) relay.close();
        connections.values().forEach(socket -> Utils.closeQuietly(socket, "connection"));
        try (var log = new FileInputStream(directory.resolve("log").toFile())) {
            String text = new String(log.readAllBytes());
            RunningTest.LOG.append(text);
            CRASH.matcher(text).results().findFirst().ifPresent(line -> RunningTest.crash = line.group());
        }
        Utils.delete(directory.toFile());
    }
}
