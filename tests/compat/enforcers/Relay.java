import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.concurrent.Executors;
import java.util.function.Function;

/** Lets a test make calls through a Java library. A reply is a status, a space and a text. */
class Relay {
  static void serve(String port, Function<Headers, String> call) throws IOException {
    HttpServer server =
        HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(port)), 500);
    server.setExecutor(Executors.newCachedThreadPool());
    server.createContext(
        "/",
        exchange -> {
          String[] reply = call.apply(exchange.getRequestHeaders()).split(" ", 2);
          exchange.sendResponseHeaders(Integer.parseInt(reply[0]), 0);
          exchange.getResponseBody().write(reply[1].getBytes());
          exchange.close();
        });
    server.start();
  }

  /** Uses a plain socket, because Java's HTTP clients retry and pool by themselves. */
  static String forward(String port, Object service, Object call) {
    try (Socket socket = new Socket("127.0.0.1", Integer.parseInt(port));
        InputStream input = socket.getInputStream()) {
      String request = "GET / HTTP/1.0\r\nx-trial: %s\r\nx-call: %s\r\n\r\n";
      socket.getOutputStream().write(request.formatted(service, call).getBytes());
      String text = new String(input.readAllBytes());
      return text.isEmpty() ? "502 reset" : text.substring(9, 13) + text.split("\r\n\r\n")[1];
    } catch (IOException error) {
      return "502 " + error;
    }
  }
}
