import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.net.URI;

/** Answers with its version, followed by the next service's answer. Usage: Hop PORT VERSION URL */
public class Hop {
  public static void main(String[] arguments) throws Exception {
    var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0]));
    var server = HttpServer.create(address, 0);
    server.createContext(
        "/",
        exchange -> {
          try (exchange; var answer = URI.create(arguments[2]).toURL().openStream()) {
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write((arguments[1] + " ").getBytes());
            answer.transferTo(exchange.getResponseBody());
          }
        });
    server.start();
  }
}
