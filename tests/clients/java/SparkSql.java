// SPDX-License-Identifier: Apache-2.0
import com.fasterxml.jackson.databind.ObjectMapper;
import java.math.BigDecimal;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.HashMap;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Runs each line of the standard input in Spark, and prints each row as JSON in the notation of the capture's `samples.rs`.
 * A row with a single column is printed as plain text. A failure ends the program, unless the line begins with `TRY`.
 * Each argument is a setting of Spark, as NAME=VALUE.
 */
public class SparkSql {
    private static final DateTimeFormatter TIMESTAMP = DateTimeFormatter.ofPattern("uuuu-MM-dd'T'HH:mm:ss.SSSSSS");

    public static void main(String[] arguments) throws Exception {
        var builder = SparkSession.builder().master("local[1]")
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.ui.enabled", false)
            .config("spark.sql.shuffle.partitions", 1)
            .config("spark.sql.session.timeZone", "UTC")
            .config("spark.sql.datetime.java8API.enabled", true)
            .config("spark.sql.extensions", "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions");
        for (var setting : arguments) {
            var parts = setting.split("=", 2);
            builder.config(parts[0], parts[1]);
        }
        var spark = builder.getOrCreate();
        var json = new ObjectMapper();
        for (String line; (line = IO.readln()) != null; ) {
            try {
                for (var row : spark.sql(line.replaceFirst("^TRY ", "")).collectAsList()) {
                    IO.println(row.size() == 1 ? row.get(0) : json.writeValueAsString(spell(row)));
                }
            } catch (Exception failure) {
                if (!line.startsWith("TRY ")) {
                    failure.printStackTrace();
                    System.err.println(failure);
                    System.exit(1);
                }
                IO.println("failed: " + failure.toString().lines().findFirst().orElseThrow());
            }
        }
        System.exit(0);
    }

    private static Object spell(Object value) {
        var members = new HashMap<String, Object>();
        return switch (value) {
            case null -> null;
            case Row row -> {
                for (var name : row.schema().fieldNames()) {
                    members.put(name, spell(row.getAs(name)));
                }
                yield members;
            }
            case scala.collection.Map<?, ?> map -> {
                CollectionConverters.asJava(map).forEach((key, item) -> members.put(spell(key).toString(), spell(item)));
                yield members;
            }
            case scala.collection.Seq<?> items -> CollectionConverters.asJava(items).stream().map(SparkSql::spell).toList();
            case BigDecimal number -> number.toPlainString();
            case LocalDate date -> date.toString();
            case LocalDateTime time -> TIMESTAMP.format(time);
            case Instant time -> TIMESTAMP.format(time.atOffset(ZoneOffset.UTC)) + "Z";
            // Jackson writes bytes in Base64, and NaN and the infinities as strings.
            default -> value;
        };
    }
}
