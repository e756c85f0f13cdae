// SPDX-License-Identifier: Apache-2.0
import java.io.ByteArrayOutputStream;
import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;

/**
 * Writes and reads Avro with Confluent's client of the schema registry. Flink's jar lacks KafkaAvroSerializer, so this
 * class writes the header. tests/clients/registry/clients.rs describes the requests.
 *
 * <p>usage: RegistryClient URL USER PASSWORD REQUESTS RESPONSES
 */
public final class RegistryClient {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int HEADER_BYTES = 5;

    public static void main(String[] args) throws Exception {
        var login = Map.of("basic.auth.credentials.source", "USER_INFO", "basic.auth.user.info", args[1] + ":" + args[2]);
        var client = new CachedSchemaRegistryClient(args[0], 100, login);
        try (var responses = new PrintWriter(args[4], "UTF-8")) {
            for (String line : Files.readAllLines(Path.of(args[3]))) {
                JsonNode request = JSON.readTree(line);
                String subject = request.get("topic").asText() + "-value";
                Object response = request.has("bytes") ? read(client, subject, request) : write(client, subject, request);
                responses.println(JSON.writeValueAsString(response));
            }
        }
    }

    private static Object write(CachedSchemaRegistryClient client, String subject, JsonNode request) throws Exception {
        var schema = new AvroSchema(request.get("schema").asText());
        boolean isCompatible = client.testCompatibility(subject, schema);
        int id;
        try {
            id = client.register(subject, schema);
        } catch (RestClientException refusal) {
            check(!isCompatible, "a compatible schema is refused: " + refusal);
            return Map.of("refused", refusal.getMessage());
        }
        check(isCompatible, "an incompatible schema is accepted");
        var latest = client.getLatestSchemaMetadata(subject);
        check(latest.getId() == id && latest.getVersion() == client.getVersion(subject, schema), "not the latest version");
        check(latest.getSchema().equals(schema.canonicalString()), "another text: " + latest.getSchema());

        var text = DecoderFactory.get().jsonDecoder(schema.rawSchema(), request.get("value").toString());
        Object value = new GenericDatumReader<>(schema.rawSchema()).read(null, text);
        var output = new ByteArrayOutputStream();
        output.write(ByteBuffer.allocate(HEADER_BYTES).putInt(1, id).array());
        new GenericDatumWriter<>(schema.rawSchema()).write(value, EncoderFactory.get().directBinaryEncoder(output, null));
        byte[] bytes = output.toByteArray();
        return IntStream.range(0, bytes.length).map(index -> bytes[index] & 0xff).toArray();
    }

    private static Object read(CachedSchemaRegistryClient client, String subject, JsonNode request) throws Exception {
        byte[] bytes = JSON.treeToValue(request.get("bytes"), byte[].class);
        var schema = (AvroSchema) client.getSchemaBySubjectAndId(subject, ByteBuffer.wrap(bytes).getInt(1));
        var decoder = DecoderFactory.get().binaryDecoder(bytes, HEADER_BYTES, bytes.length - HEADER_BYTES, null);
        return JSON.readTree(new GenericDatumReader<>(schema.rawSchema()).read(null, decoder).toString());
    }

    private static void check(boolean holds, String failure) {
        if (!holds) throw new AssertionError(failure);
    }
}
