// SPDX-License-Identifier: Apache-2.0
package suite;

import java.io.IOException;
import java.net.*;
import java.util.concurrent.*;
import java.util.function.Supplier;

/**
 * Logs in on behalf of plaintext clients. Kafka's tests of ACLs install a plugin that derives the principal, `broker` or
 * `client`, from the listener. A relay in front of each listener has the same effect.
 */
final class Relay implements AutoCloseable {
    private final ServerSocket server = new ServerSocket();

    Relay(String host, int port, int brokerPort, Supplier<String> user) throws IOException {
        server.bind(new InetSocketAddress(host, port));
        inBackground(() -> {
            while (true) {
                Socket client = server.accept();
                inBackground(() -> forward(client, brokerPort, user.get()));
            }
        });
    }

    private static long forward(Socket client, int brokerPort, String user) throws IOException {
        try (client; Socket broker = new Socket("127.0.0.1", brokerPort)) {
            client.setTcpNoDelay(true);
            broker.setTcpNoDelay(true);
            Wire.logIn(broker, "PLAIN", user, Substitutes.PASSWORD);
            inBackground(() -> {
                try (client) {
                    return broker.getInputStream().transferTo(client.getOutputStream());
                }
            });
            return client.getInputStream().transferTo(broker.getOutputStream());
        }
    }

    /** The thread ends with an exception when its socket is closed. */
    private static void inBackground(Callable<Object> work) {
        new Thread(new FutureTask<>(work), "relay").start();
    }

    @Override
    public void close() throws IOException {
        server.close();
    }
}
