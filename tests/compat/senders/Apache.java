import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import org.apache.hc.client5.http.classic.methods.HttpGet;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.http.io.entity.EntityUtils;

/** Answers each request with what Apache HttpClient gets from a URL. Arguments: port, URL. */
public class Apache {
  public static void main(String[] arguments) throws Exception {
    var client = HttpClients.custom().useSystemProperties().build();
    var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0]));
    var server = HttpServer.create(address, 0);
    server.createContext("/", exchange -> client.execute(new HttpGet(arguments[1]), response -> {
      byte[] body = EntityUtils.toByteArray(response.getEntity());
      exchange.sendResponseHeaders(response.getCode(), body.length);
      exchange.getResponseBody().write(body);
      exchange.close();
      return null;
    }));
    server.start();
  }
}
