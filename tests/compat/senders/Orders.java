import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.logging.Logger;

/** Answers /orders/N, and fails /orders/bad. The agent instruments it. Usage: Orders PORT */
public class Orders {
  public static void main(String[] arguments) throws Exception {
    var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0]));
    var server = HttpServer.create(address, 0);
    server.createContext(
        "/orders",
        exchange -> {
          boolean isBad = exchange.getRequestURI().getPath().endsWith("bad");
          if (isBad) {
            Logger.getLogger("orders").severe("no such order");
          }
          exchange.sendResponseHeaders(isBad ? 500 : 200, -1);
          exchange.close();
        });
    server.start();
  }
}
