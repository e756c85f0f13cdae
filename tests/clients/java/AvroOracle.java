// SPDX-License-Identifier: Apache-2.0
import java.io.ByteArrayOutputStream;
import java.io.PrintWriter;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.CompatibilityChecker;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.core.JsonGenerator;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.avro.shaded.org.apache.avro.Conversions;
import org.apache.flink.avro.shaded.org.apache.avro.LogicalTypes;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericData;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericFixed;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericRecord;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.Encoder;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;

/**
 * What Confluent's classes and Avro's library say about pairs of schemas, with a random value for each pair.
 * tests/clients/registry/avro.rs describes the requests.
 *
 * <p>usage: AvroOracle REQUESTS RESPONSES
 */
public final class AvroOracle {
    private static final ObjectMapper JSON = new ObjectMapper().enable(JsonGenerator.Feature.WRITE_BIGDECIMAL_AS_PLAIN);
    private static final Random RANDOM = new Random(1);
    private static final List<String> TEXTS = List.of("", "a", "\"\\\n\0", "K\u00e4fer", "\ud83e\uddf5", "x".repeat(70));
    private static final double[] DOUBLES = {0.0, -0.0, 0.1, 1e30, Double.NaN, Double.NEGATIVE_INFINITY};

    public static void main(String[] args) throws Exception {
        try (var responses = new PrintWriter(args[1], "UTF-8")) {
            for (String line : Files.readAllLines(Path.of(args[0]))) {
                responses.println(JSON.writeValueAsString(respond(JSON.readTree(line))));
            }
        }
    }

    private static Map<String, Object> respond(JsonNode request) throws Exception {
        var dependencies = Map.of("dependency", request.get("dependency").asText());
        AvroSchema older;
        AvroSchema newer;
        try {
            older = new AvroSchema(request.get("old").asText(), List.of(), dependencies, null);
            newer = new AvroSchema(request.get("new").asText(), List.of(), dependencies, null);
        } catch (RuntimeException error) {
            return Map.of("invalid", error.toString());
        }
        var response = new HashMap<String, Object>();
        response.put("canonical", List.of(older.canonicalString(), newer.canonicalString()));
        response.put("resolved", newer.rawSchema().toString());
        response.put("backward", CompatibilityChecker.BACKWARD_CHECKER.isCompatible(newer, List.of(older)));
        response.put("forward", CompatibilityChecker.FORWARD_CHECKER.isCompatible(newer, List.of(older)));
        if (request.get("normalize").asBoolean()) {
            response.put("normalized", newer.normalize().canonicalString());
        }

        Schema schema = newer.rawSchema();
        var output = new ByteArrayOutputStream();
        // The second encoder splits arrays and maps into blocks with sizes.
        var factory = new EncoderFactory().configureBlockSize(64);
        Encoder encoder = RANDOM.nextBoolean() ? factory.binaryEncoder(output, null) : factory.blockingBinaryEncoder(output, null);
        if (writeRandom(schema, encoder, 0)) {
            encoder.flush();
            try {
                response.put("value", JSON.writeValueAsString(show(schema, new Reader().decode(schema, output.toByteArray()))));
                response.put("bytes", output.toString(StandardCharsets.ISO_8859_1));
            } catch (StackOverflowError error) {
                // The library reads no value of a schema in which some record always contains itself.
            }
        }
        return response;
    }

    /** Applies no aliases: those of a random schema can name its own fields. */
    private static final class Reader extends GenericDatumReader<Object> {
        Object decode(Schema schema, byte[] bytes) throws Exception {
            var factory = DecoderFactory.get();
            return read(null, schema, factory.resolvingDecoder(schema, schema, factory.binaryDecoder(bytes, null)));
        }
    }

    /** Returns false if a recursive value does not end. */
    private static boolean writeRandom(Schema schema, Encoder out, int depth) throws Exception {
        if (depth > 12) return false;
        boolean isSpecial = RANDOM.nextBoolean();
        double special = DOUBLES[RANDOM.nextInt(DOUBLES.length)];
        switch (schema.getType()) {
            case NULL -> out.writeNull();
            case BOOLEAN -> out.writeBoolean(RANDOM.nextBoolean());
            case INT -> out.writeInt(RANDOM.nextInt() >> RANDOM.nextInt(32));
            case LONG -> out.writeLong(RANDOM.nextLong() >> RANDOM.nextInt(64));
            case FLOAT -> out.writeFloat(isSpecial ? (float) special : Float.intBitsToFloat(RANDOM.nextInt()));
            case DOUBLE -> out.writeDouble(isSpecial ? special : Double.longBitsToDouble(RANDOM.nextLong()));
            case STRING -> out.writeString(TEXTS.get(RANDOM.nextInt(TEXTS.size())));
            case BYTES -> out.writeBytes(new BigInteger(randomBytes(1 + RANDOM.nextInt(15))).toByteArray());
            case FIXED -> out.writeFixed(randomBytes(schema.getFixedSize()));
            case ENUM -> out.writeEnum(RANDOM.nextInt(schema.getEnumSymbols().size()));
            case UNION -> {
                int branch = RANDOM.nextInt(schema.getTypes().size());
                out.writeIndex(branch);
                return writeRandom(schema.getTypes().get(branch), out, depth + 1);
            }
            case RECORD -> {
                for (var field : schema.getFields()) {
                    if (!writeRandom(field.schema(), out, depth + 1)) return false;
                }
            }
            case ARRAY, MAP -> {
                boolean isMap = schema.getType() == Schema.Type.MAP;
                int count = RANDOM.nextInt(4);
                if (isMap) out.writeMapStart(); else out.writeArrayStart();
                out.setItemCount(count);
                for (int index = 0; index < count; index++) {
                    out.startItem();
                    if (isMap) out.writeString(TEXTS.get(RANDOM.nextInt(TEXTS.size())));
                    if (!writeRandom(isMap ? schema.getValueType() : schema.getElementType(), out, depth + 1)) return false;
                }
                if (isMap) out.writeMapEnd(); else out.writeArrayEnd();
            }
        }
        return true;
    }

    private static byte[] randomBytes(int length) {
        byte[] bytes = new byte[length];
        RANDOM.nextBytes(bytes);
        return bytes;
    }

    /** Floating-point numbers become strings with a prefix, because their digits depend on the version of Java. */
    private static Object show(Schema schema, Object value) {
        var members = new HashMap<String, Object>();
        return switch (schema.getType()) {
            case NULL, BOOLEAN, INT, LONG -> value;
            case FLOAT, DOUBLE -> (Double.isFinite(((Number) value).doubleValue()) ? schema.getName() + ":" : "") + value;
            case STRING, ENUM -> value.toString();
            case FIXED -> new String(((GenericFixed) value).bytes(), StandardCharsets.ISO_8859_1);
            case BYTES -> schema.getLogicalType() instanceof LogicalTypes.Decimal decimal
                ? new Conversions.DecimalConversion().fromBytes((ByteBuffer) value, schema, decimal)
                : StandardCharsets.ISO_8859_1.decode((ByteBuffer) value).toString();
            case UNION -> show(schema.getTypes().get(GenericData.get().resolveUnion(schema, value)), value);
            case ARRAY -> ((List<?>) value).stream().map(item -> show(schema.getElementType(), item)).toList();
            case MAP -> {
                ((Map<?, ?>) value).forEach((key, item) -> members.put(key.toString(), show(schema.getValueType(), item)));
                yield members;
            }
            case RECORD -> {
                for (var field : schema.getFields()) {
                    members.put(field.name(), show(field.schema(), ((GenericRecord) value).get(field.pos())));
                }
                yield members;
            }
        };
    }
}
