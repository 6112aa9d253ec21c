import com.sun.net.httpserver.HttpServer;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.concurrent.Executors;
import java.util.logging.Logger;

/** Calls any service, and fails on demand. It knows nothing of ss-govern. Usage: Legacy PORT */
public class Legacy {
  public static void main(String[] arguments) throws Exception {
    var server = HttpServer.create(new InetSocketAddress(Integer.parseInt(arguments[0])), 0);
    server.createContext(
        "/to/",
        exchange -> {
          var url = exchange.getRequestURI().getPath().replace("/to/", "http://");
          var call = (HttpURLConnection) URI.create(url).toURL().openConnection();
          try (exchange) {
            exchange.sendResponseHeaders(call.getResponseCode(), 0);
            if (call.getResponseCode() == 200) {
              call.getInputStream().transferTo(exchange.getResponseBody());
            }
          }
        });
    server.createContext(
        "/fail/",
        exchange -> {
          var line = exchange.getRequestURI().getPath().replace("/fail/", "declined ");
          Logger.getLogger("legacy").severe(line);
          try (exchange) {
            exchange.sendResponseHeaders(500, -1);
          }
        });
    server.setExecutor(Executors.newCachedThreadPool());
    server.start();
  }
}
