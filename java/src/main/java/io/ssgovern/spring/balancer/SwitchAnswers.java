package io.ssgovern.spring.balancer;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import org.springframework.util.StreamUtils;

/**
 * Serves the answers of switches on loopback, from the first switched call on.
 *
 * <p>Spring lets a balancer choose only an address. As an address, an answer reaches every HTTP
 * client alike, with that client's own decoding and error handling.
 */
public final class SwitchAnswers implements AutoCloseable {
  static final String HEADER = "ssg-switch";

  private final Map<String, Answer> answers = new ConcurrentHashMap<>();
  private Server server;

  Endpoint endpointOf(String service, Refusal thrown) {
    String key = Facts.quote(thrown.rule, "");
    answers.put(key, thrown.answer);
    InetSocketAddress address = address();
    String host = address.getAddress().getHostAddress();
    Target.Instance here =
        new Target.Instance(key, host, address.getPort(), 1, true, "", Collections.emptyMap());
    return new Endpoint(service, here, Collections.singletonMap(HEADER, key));
  }

  private synchronized InetSocketAddress address() {
    if (server == null) {
      try {
        server = new Server();
      } catch (IOException e) {
        throw new UncheckedIOException("cannot open a loopback port for a switch's answer", e);
      } catch (NoClassDefFoundError e) {
        throw new IllegalStateException(
            "a switch's answer needs the module jdk.httpserver; add it to this Java runtime", e);
      }
    }
    return server.http.getAddress();
  }

  @Override
  public synchronized void close() {
    if (server != null) {
      server.http.stop(0);
    }
  }

  /** A class of its own, so that a runtime without jdk.httpserver can still load the bean. */
  private final class Server {
    final HttpServer http;

    Server() throws IOException {
      // Otherwise each answer's body waits 40 ms for the acknowledgement of its headers.
      System.getProperties().putIfAbsent("sun.net.httpserver.nodelay", "true");
      http = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 1024);
      http.setExecutor(Executors.newCachedThreadPool(Daemons.named("ssgovern-switch")));
      http.createContext("/", this::answer);
      http.start();
    }

    private void answer(HttpExchange exchange) throws IOException {
      try {
        StreamUtils.drain(exchange.getRequestBody());
        Answer answer = answers.get(String.valueOf(exchange.getRequestHeaders().getFirst(HEADER)));
        if (answer == null) {
          exchange.sendResponseHeaders(503, -1);
          return;
        }
        answer.headers.forEach(exchange.getResponseHeaders()::set);
        boolean hasBody = answer.body.length > 0 && !"HEAD".equals(exchange.getRequestMethod());
        exchange.sendResponseHeaders(answer.status, hasBody ? answer.body.length : -1);
        if (hasBody) {
          exchange.getResponseBody().write(answer.body);
        }
      } finally {
        exchange.close();
      }
    }
  }
}
