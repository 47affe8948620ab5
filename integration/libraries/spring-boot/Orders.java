// Spring Boot with Micrometer Tracing. Its spans have the response's code in `status`, and an error status only if an
// exception leaves the application. See ../run.py.

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletResponse;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestClientException;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.HandlerMapping;

@SpringBootConfiguration(proxyBeanMethods = false)
@EnableAutoConfiguration
@EnableScheduling
@RestController
public class Orders {
  static final CountDownLatch jobs = new CountDownLatch(2);
  static volatile String url;
  final RestClient client;

  Orders(RestClient.Builder builder) {
    client = builder.build();
  }

  static void count(String endpoint, boolean failed) {
    System.out.println("{\"service\": \"orders\", \"endpoint\": \"%s\", \"failed\": %b}".formatted(endpoint, failed));
  }

  @Bean
  Filter counter() {
    return (request, response, chain) -> {
      var failed = true;
      try {
        chain.doFilter(request, response);
        failed = ((HttpServletResponse) response).getStatus() >= 500;
      } finally {
        count("http get " + request.getAttribute(HandlerMapping.BEST_MATCHING_PATTERN_ATTRIBUTE), failed);
      }
    };
  }

  @GetMapping("/orders/{id}")
  String order(@PathVariable("id") int id) {
    if (id == 0) throw new ResponseStatusException(HttpStatus.NOT_FOUND);
    return "order";
  }

  @GetMapping("/busy")
  ResponseEntity<String> busy() {
    return ResponseEntity.status(503).build();
  }

  @GetMapping("/handled")
  String handled() {
    throw new UnsupportedOperationException("no stock");
  }

  @ExceptionHandler(UnsupportedOperationException.class)
  ResponseEntity<String> apologize() {
    return ResponseEntity.status(500).build();
  }

  @GetMapping("/unhandled")
  String unhandled() {
    throw new IllegalStateException("no database");
  }

  @GetMapping("/upstream")
  ResponseEntity<Void> upstream() {
    try {
      return client.get().uri(url + "/busy").retrieve().toBodilessEntity();
    } catch (RestClientException error) {
      return ResponseEntity.status(502).build();
    }
  }

  @Scheduled(initialDelay = 1)
  void archive() {
    count("task orders.archive", false);
    jobs.countDown();
  }

  @Scheduled(initialDelay = 1)
  void export() {
    count("task orders.export", true);
    jobs.countDown();
    throw new IllegalStateException("no space");
  }

  public static void main(String[] arguments) throws Exception {
    var application = new SpringApplication(Orders.class);
    application.setDefaultProperties(Map.of(
        "spring.application.name", "orders",
        "spring.main.banner-mode", "off",
        "logging.level.root", "off",
        "server.address", "127.0.0.1",
        "server.port", "0",
        "management.tracing.sampling.probability", "1",
        "management.otlp.tracing.endpoint", "${OTEL_EXPORTER_OTLP_TRACES_ENDPOINT}"));
    try (var context = application.run()) {
      url = "http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port");
      var browser = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
      var paths = List.of(
          "/orders/1", "/orders/2", "/orders/0", "/orders/x", "/unknown", "/busy", "/handled", "/unhandled", "/upstream");
      for (int round = 0; round < 4; round++) {
        for (var path : paths) {
          browser.send(HttpRequest.newBuilder(URI.create(url + path)).build(), HttpResponse.BodyHandlers.discarding());
        }
      }
      jobs.await();
    }
  }
}
