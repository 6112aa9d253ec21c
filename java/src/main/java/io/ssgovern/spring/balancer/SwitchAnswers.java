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
  private HttpServer server;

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
      // Otherwise each answer's body waits 40 ms for the acknowledgement of its headers.
      System.getProperties().putIfAbsent("sun.net.httpserver.nodelay", "true");
      try {
        server =
            HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 1024);
      } catch (IOException e) {
        throw new UncheckedIOException("cannot open a loopback port for a switch's answer", e);
      }
      server.setExecutor(Executors.newCachedThreadPool(Daemons.named("ssgovern-switch")));
      server.createContext("/", this::answer);
      server.start();
    }
    return server.getAddress();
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

  @Override
  public synchronized void close() {
    if (server != null) {
      server.stop(0);
    }
  }
}
