// SPDX-License-Identifier: Apache-2.0

import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;

/**
 * A Spring Boot application whose listener copies a topic in transactions, each record to the partition that it came from. Every
 * tenth call of the listener fails after it has written. Settings are arguments, for example --spring.kafka.bootstrap-servers.
 */
@SpringBootConfiguration
@EnableAutoConfiguration
public class SpringCopy {
    private static final int CALLS_PER_FAILURE = 10;
    /** Leaves time to kill the application. */
    private static final long PAUSE_MS = 20;

    private final KafkaTemplate<String, String> template;
    private final AtomicInteger calls = new AtomicInteger();
    private final String copy;

    SpringCopy(KafkaTemplate<String, String> template, @Value("${copy.topic}") String copy) {
        this.copy = copy;
        this.template = template;
    }

    @KafkaListener(topics = "${copy.original}", groupId = "spring")
    void copy(List<ConsumerRecord<String, String>> records) throws InterruptedException {
        for (ConsumerRecord<String, String> record : records) {
            template.send(new ProducerRecord<>(copy, record.partition(), record.key(), record.value()));
        }
        template.flush();
        Thread.sleep(PAUSE_MS);
        if (calls.incrementAndGet() % CALLS_PER_FAILURE == 0) {
            throw new IllegalStateException("failure of the test");
        }
    }

    public static void main(String[] args) {
        SpringApplication.run(SpringCopy.class, args);
    }
}
