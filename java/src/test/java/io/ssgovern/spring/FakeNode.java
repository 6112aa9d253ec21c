package io.ssgovern.spring;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.springframework.util.StreamUtils;

/** A node for one application. It holds each poll only briefly, whatever the poll asks for. */
public final class FakeNode implements AutoCloseable {
  /** One request below {@code following/}. */
  public static final class Poll {
    /** The last part of the path: all, items, limits, or the group for {@code pollServices}. */
    public final String route;

    public final String query;
    public final Json body;
    public final int clientPort;

    Poll(String route, HttpExchange exchange, Json body) {
      this.route = route;
      this.body = body;
      query = exchange.getRequestURI().getQuery();
      clientPort = exchange.getRemoteAddress().getPort();
    }
  }

  /** Each request but the polls, as method, last part of the path, and body. */
  public final List<String> requests = new CopyOnWriteArrayList<>();

  /** The ports of each service's instances, all on loopback. */
  public final Map<String, List<Integer>> services = new ConcurrentHashMap<>();

  /** The contents of each item's versions. */
  public final Map<String, List<String>> items = new ConcurrentHashMap<>();

  /** The status for requests whose method and last part of the path start with the key. */
  public final Map<String, Integer> failures = new ConcurrentHashMap<>();

  /** The ports of other registries that a drain names. */
  public volatile List<String> unconfirmedPorts = new ArrayList<>();

  public volatile long disabledForMs;

  /** Members for the next responses to polls at rest, one map for each response. */
  public final Queue<Map<String, Object>> script = new ConcurrentLinkedQueue<>();

  /** A scripted response leaves only once this is done. */
  public volatile CompletableFuture<Void> release = CompletableFuture.completedFuture(null);

  /** The last state of {@code pollAll}. */
  public volatile Json state = new Json(null);

  public volatile boolean renews = true;
  public volatile String hostHeader = "";

  private final Queue<Poll> polls = new ConcurrentLinkedQueue<>();
  private final int id;
  private final HttpServer server;
  private double serial;

  public FakeNode(int id, String host, int port) {
    this(id, listening(host, port));
  }

  /** Starts a server that is bound already. */
  public FakeNode(int id, HttpServer server) {
    this.id = id;
    this.server = server;
    server.setExecutor(Executors.newCachedThreadPool(Daemons.named("node")));
    server.createContext("/", this::answer);
    server.start();
  }

  private static HttpServer listening(String host, int port) {
    try {
      return HttpServer.create(new InetSocketAddress(host, port), 0);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  public int port() {
    return server.getAddress().getPort();
  }

  public List<Poll> polls(String route) {
    return polls.stream().filter(poll -> poll.route.equals(route)).collect(Collectors.toList());
  }

  /** Returns once this many further polls have arrived. */
  public void awaitPolls(String route, int count) throws InterruptedException {
    int wanted = polls(route).size() + count;
    Fixture.waitUntil(() -> polls(route).size() >= wanted);
  }

  public List<String> features() {
    return state.get("services").get("features").list(Json::text);
  }

  /** Loses the application's state, as in a restart. */
  public synchronized void forget() {
    serial = 0;
    state = new Json(null);
  }

  @Override
  public void close() {
    server.stop(0);
  }

  private void answer(HttpExchange exchange) throws IOException {
    String path = exchange.getRequestURI().getPath();
    String route = path.substring(path.lastIndexOf('/') + 1);
    if ("stream".equals(route)) {
      // As behind a proxy that drops the header Upgrade.
      exchange.getResponseHeaders().add("connection", "close");
      exchange.sendResponseHeaders(400, -1);
      exchange.close();
      return;
    }
    String request = exchange.getRequestMethod() + " " + route;
    String body = StreamUtils.copyToString(exchange.getRequestBody(), StandardCharsets.UTF_8);
    hostHeader = exchange.getRequestHeaders().getFirst("host");
    int status = 200;
    for (Map.Entry<String, Integer> failure : failures.entrySet()) {
      status = request.startsWith(failure.getKey()) ? failure.getValue() : status;
    }
    Map<String, Object> answer = Json.object("applied", true, "subscribers", 0);
    if (path.contains("/following/")) {
      polls.add(new Poll(route, exchange, Json.parse(body)));
      answer = status == 200 ? polled(route, Json.parse(body)) : answer;
    } else {
      requests.add(request + " " + body);
      List<Object> names = new ArrayList<>();
      services.keySet().forEach(name -> names.add(Json.object("service", name)));
      answer.put("services", names);
      answer.put("unconfirmed_ports", unconfirmedPorts);
      answer.put("disabled_for_ms", disabledForMs);
    }
    if (status == 503) {
      answer = Json.object("type", "urn:ss-govern:error:overloaded", "detail", "no room");
    }
    byte[] bytes = Json.write(answer).getBytes(StandardCharsets.UTF_8);
    if ("close".equals(exchange.getRequestHeaders().getFirst("connection"))) {
      // A real node confirms this. Otherwise the client keeps the closed connection for later.
      exchange.getResponseHeaders().set("connection", "close");
    }
    exchange.sendResponseHeaders(status, bytes.length);
    exchange.getResponseBody().write(bytes);
    exchange.close();
  }

  private Map<String, Object> polled(String route, Json body) {
    Map<String, Object> answer =
        "all".equals(route)
            ? polledAll(body)
            : Json.object("services", changedServices(body), "items", changedItems(body));
    if (answer.remove("scripted") != null) {
      release.join();
    }
    LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(10));
    return answer;
  }

  private synchronized Map<String, Object> polledAll(Json body) {
    boolean isAtRest = body.get("state").isNull();
    if (isAtRest ? body.number("serial") != serial : body.number("serial") < serial) {
      return Json.object("node", id, "resend", true);
    } else if (!isAtRest) {
      serial = body.number("serial");
      state = body.get("state");
    }
    Map<String, Object> answer = Json.object("node", id);
    answer.put("services", changedServices(state.get("services")));
    answer.put("items", changedItems(state.get("items")));
    answer.put("lease_age_ms", renews && !state.get("lease").isNull() ? 0 : null);
    if (isAtRest && !script.isEmpty()) {
      answer.putAll(script.remove());
      answer.put("scripted", true);
    }
    return answer;
  }

  /** Returns an instance as the polls send it. */
  public static Map<String, Object> instance(String id, int port) {
    return Json.object("id", id, "host", "127.0.0.1", "port", port, "weight", 1, "healthy", true);
  }

  /** A tag that a test has scripted starts with {@code scripted}, and stays. */
  private List<Object> changedServices(Json poll) {
    List<Object> changed = new ArrayList<>();
    for (Json asked : poll.get("services").list(json -> json)) {
      List<Object> instances = new ArrayList<>();
      for (int port : services.getOrDefault(asked.text("service"), Collections.emptyList())) {
        instances.add(instance("i" + port, port));
      }
      String tag = instances.toString();
      if (!tag.equals(asked.text("applied")) && !asked.text("applied").startsWith("scripted")) {
        Map<String, Object> service = Json.object("tag", tag, "instances", instances);
        service.putAll(Json.object("service", asked.get("service"), "own", asked.get("own")));
        changed.add(service);
      }
    }
    return changed;
  }

  private List<Object> changedItems(Json poll) {
    List<Object> changed = new ArrayList<>();
    for (Json asked : poll.get("items").list(json -> json)) {
      List<String> versions = items.getOrDefault(asked.text("name"), Collections.emptyList());
      int version = versions.size();
      if (!asked.text("received").equals("t" + version)) {
        Map<String, Object> item = Json.object("tag", "t" + version, "version", version);
        item.putAll(Json.object("name", asked.get("name"), "group", asked.get("group")));
        item.put("content", version == 0 ? null : versions.get(version - 1));
        changed.add(item);
      }
    }
    return changed;
  }
}
