// SPDX-License-Identifier: Apache-2.0

import java.io.FileInputStream;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;

/**
 * Connects many times, each time with a new client that sends one request.
 * Arguments: bootstrap servers, file with the clients' settings, number of clients, how many connect at the same time.
 */
public final class Connections {
    private static final int TIMEOUT_SECONDS = 30;

    private Connections() {
    }

    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        try (InputStream file = new FileInputStream(args[1])) {
            settings.load(file);
        }
        settings.put(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
        ExecutorService threads = Executors.newFixedThreadPool(Integer.parseInt(args[3]));
        List<Future<?>> clients = new ArrayList<>();
        for (int client = 0; client < Integer.parseInt(args[2]); client++) {
            clients.add(threads.submit(() -> {
                try (Admin admin = Admin.create(settings)) {
                    return admin.describeCluster().clusterId().get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
                }
            }));
        }
        threads.shutdown();
        for (Future<?> client : clients) {
            client.get();
        }
    }
}
