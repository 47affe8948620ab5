// A Kafka producer and consumer for OpenTelemetry's Java agent. The argument is the broker. See ../run.py.

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.StatusCode;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Billing {
  static void handle(int order) throws InterruptedException {
    Thread.sleep(100);
    if (order % 3 == 0) throw new IllegalStateException("no such customer");
  }

  public static void main(String[] arguments) throws Exception {
    Map<String, Object> settings = Map.of(
        "bootstrap.servers", arguments[0],
        "enable.metrics.push", false,
        "max.block.ms", 300_000,
        "auto.offset.reset", "earliest");
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.assign(List.of(new TopicPartition("orders", 0)));
      int sent = 0;
      int handled = 0;
      // A poll returns no message, one or several.
      for (int size : List.of(1, 0, 5, 1, 0, 3, 8)) {
        for (int i = 0; i < size; i++) producer.send(new ProducerRecord<>("orders", 0, null, "" + sent++));
        producer.flush();
        do {
          for (var message : consumer.poll(Duration.ofMillis(500))) {
            long start = System.nanoTime();
            var failed = false;
            try {
              handle(Integer.parseInt(message.value()));
            } catch (IllegalStateException error) {
              // The agent cannot see the handler.
              Span.current().setStatus(StatusCode.ERROR, error.getMessage());
              failed = true;
            }
            System.out.println("{\"service\": \"billing\", \"failed\": %b, \"seconds\": %s}"
                .formatted(failed, (System.nanoTime() - start) / 1e9));
            handled++;
          }
        } while (handled < sent);
      }
    }
  }
}
