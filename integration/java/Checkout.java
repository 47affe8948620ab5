import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.concurrent.Executors;

/**
 * The service "checkout" of the shop in python/outages, for the Java agent. Its arguments are its own
 * port, that of "inventory" and that of "partner". It ends with its standard input.
 */
public class Checkout {
  static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  public static void main(String[] ports) throws IOException {
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(ports[0])), 128);
    server.createContext("/orders", exchange -> order(exchange, ports[1], ports[2]));
    server.setExecutor(Executors.newCachedThreadPool());
    server.start();
    System.in.transferTo(OutputStream.nullOutputStream());
    Runtime.getRuntime().halt(0);
  }

  static void order(HttpExchange exchange, String inventory, String partner) throws IOException {
    boolean failed = !call("inventory", inventory, "/stock") | !call("partner", partner, "/charge");
    record("\"kind\": \"server\", \"failed\": " + failed);
    exchange.sendResponseHeaders(failed ? 500 : 200, -1);
    exchange.close();
  }

  /** Returns whether the call succeeded. */
  static boolean call(String server, String port, String path) throws IOException {
    boolean impatient = Files.exists(Path.of("faults", server + " hangs"));
    var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path))
        .timeout(Duration.ofSeconds(impatient ? 1 : 600));
    long start = System.nanoTime();
    String error = "";
    try {
      int status = CLIENT.send(request.build(), HttpResponse.BodyHandlers.discarding()).statusCode();
      error = status == 200 ? "" : Integer.toString(status);
    } catch (IOException | InterruptedException problem) {
      error = problem.getClass().getSimpleName();
    }
    record("\"kind\": \"client\", \"server\": \"%s\", \"failed\": %s, \"error\": \"%s\", \"seconds\": %s"
        .formatted(server, !error.isEmpty(), error, (System.nanoTime() - start) / 1e9));
    return error.isEmpty();
  }

  /** Appends to the journal, as journal.py does. */
  static void record(String fields) throws IOException {
    Files.writeString(Path.of("journal"), "{\"service\": \"checkout\", " + fields + "}\n", StandardOpenOption.APPEND);
  }
}
