import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.config.listener.AbstractListener;
import com.alibaba.nacos.api.naming.NamingService;
import com.sun.net.httpserver.HttpServer;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Properties;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;

/** Has the stock applications' pages, on Nacos's client 1.4. It calls its arguments in turn. */
public class OldShop {
  static final String SERVICE = "shop-java14", GROUP = "shop", HOST = System.getenv("HOST");
  static final AtomicInteger calls = new AtomicInteger();
  static volatile String content;
  static NamingService names;

  public static void main(String[] callees) throws Exception {
    Properties settings = new Properties();
    settings.put("serverAddr", System.getenv("NODES") + ":8848");
    settings.put("username", "shop");
    settings.put("password", System.getenv("SHOP_TOKEN"));
    names = NacosFactory.createNamingService(settings);
    ConfigService items = NacosFactory.createConfigService(settings);
    AbstractListener listener =
        new AbstractListener() {
          public void receiveConfigInfo(String changed) {
            content = changed;
          }
        };
    content = items.getConfigAndSignListener(SERVICE + ".properties", GROUP, 30_000, listener);

    HttpServer server = HttpServer.create(new InetSocketAddress(8080), 0);
    server.setExecutor(Executors.newCachedThreadPool());
    server.createContext(
        "/",
        exchange -> {
          int status = 200;
          String text;
          try {
            text = page(exchange.getRequestURI().getPath(), callees);
          } catch (Exception error) {
            status = 500;
            text = error.toString();
          }
          exchange.sendResponseHeaders(status, 0);
          exchange.getResponseBody().write(text.getBytes());
          exchange.close();
        });
    server.start();
    names.registerInstance(SERVICE, GROUP, HOST, 8080);
  }

  static String page(String path, String[] callees) throws Exception {
    switch (path) {
      case "/title":
        return content.replace("title=", "");
      case "/host":
        return HOST;
      case "/call":
        String callee = callees[calls.getAndIncrement() % callees.length];
        String address = names.selectOneHealthyInstance(callee, GROUP).toInetAddr();
        try (InputStream body = URI.create("http://" + address + "/host").toURL().openStream()) {
          return new String(body.readAllBytes());
        }
      default:
        return names.selectInstances(path.replace("/instances/", ""), GROUP, true).stream()
            .map(each -> '"' + each.toInetAddr() + '"')
            .distinct()
            .collect(Collectors.joining(",", "[", "]"));
    }
  }
}
