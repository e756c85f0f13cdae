// SPDX-License-Identifier: Apache-2.0
package suite;

import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.security.NoSuchAlgorithmException;
import javax.security.auth.callback.*;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.scram.internals.*;

/** Sends single requests over a socket. The AdminClient cannot ask one particular broker. */
final class Wire {
    /** The default `request.timeout.ms` of Kafka's clients. */
    static final int TIMEOUT_MS = 30_000;

    static AbstractResponse call(Socket socket, AbstractRequest request) throws IOException {
        RequestHeader header = new RequestHeader(request.apiKey(), request.version(), "suite", 1);
        ByteBuffer bytes = request.serializeWithHeader(header);
        socket.getOutputStream().write(ByteBuffer.allocate(4 + bytes.remaining()).putInt(bytes.remaining()).put(bytes).array());
        DataInputStream input = new DataInputStream(socket.getInputStream());
        return AbstractResponse.parseResponse(ByteBuffer.wrap(input.readNBytes(input.readInt())), header);
    }

    static void logIn(Socket socket, String mechanism, String user, String password) throws IOException {
        call(socket, new SaslHandshakeRequest(new SaslHandshakeRequestData().setMechanism(mechanism), (short) 1));
        if (mechanism.equals("PLAIN")) {
            authenticate(socket, ("\0" + user + "\0" + password).getBytes());
            return;
        }
        try {
            var client = new ScramSaslClient(ScramMechanism.forMechanismName(mechanism), callbacks -> {
                for (Callback callback : callbacks) {
                    if (callback instanceof NameCallback name) name.setName(user);
                    if (callback instanceof PasswordCallback secret) secret.setPassword(password.toCharArray());
                }
            });
            byte[] message = client.evaluateChallenge(new byte[0]);
            while (!client.isComplete()) message = client.evaluateChallenge(authenticate(socket, message));
        } catch (NoSuchAlgorithmException error) {
            throw new IOException(error);
        }
    }

    private static byte[] authenticate(Socket socket, byte[] message) throws IOException {
        var request = new SaslAuthenticateRequest(new SaslAuthenticateRequestData().setAuthBytes(message), (short) 1);
        var response = ((SaslAuthenticateResponse) call(socket, request)).data();
        if (response.errorCode() != 0) throw new IOException(response.errorMessage());
        return response.authBytes();
    }
}
