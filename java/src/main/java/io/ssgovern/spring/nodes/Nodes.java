package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.DatagramSocket;
import java.net.HttpURLConnection;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.SSLSocketFactory;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.util.StreamUtils;

/**
 * Sends requests to the HTTP API of one namespace, and moves to a random other node when one fails.
 */
public final class Nodes {
  /** How long a node may take beyond the wait that a request asks for. */
  public static final Duration PATIENCE = Duration.ofSeconds(3);

  private static final Duration TURNED_AWAY_AFTER = Duration.ofMillis(1_500);
  private static final String OVERLOADED = "urn:ss-govern:error:overloaded";

  /** A node has answered that the request itself is wrong, so no other node is asked. */
  public static final class RejectedException extends IOException {
    private static final long serialVersionUID = 1;
    public final int status;

    RejectedException(int status, String message) {
      super(message);
      this.status = status;
    }
  }

  /** A node has no room for this request now. */
  public static final class OverloadedException extends IOException {
    private static final long serialVersionUID = 1;

    OverloadedException(String message) {
      super(message);
    }
  }

  private final List<URI> servers;
  private final Address.Resolver resolver;
  private final String prefix;
  private final String hint;
  private final Token token;
  private final SSLSocketFactory tls;
  private final Set<URI> answered = ConcurrentHashMap.newKeySet();

  /** Null before the first request. */
  private final AtomicReference<Address> current = new AtomicReference<>();

  /** The latest stream, which may have ended. Null before the first. */
  private volatile NodeStream stream;

  /** Without {@code tls}, a server with TLS is verified by the JDK's own authorities. */
  public Nodes(Servers servers, String namespace, Token token, SSLContext tls) {
    this(servers, namespace, token, tls, InetAddress::getAllByName);
  }

  Nodes(Servers servers, String namespace, Token token, SSLContext tls, Address.Resolver resolver) {
    this.servers = servers.urls;
    this.resolver = resolver;
    this.hint = servers.hint();
    this.prefix = "/api/v1/namespaces/" + Facts.quote(namespace, "") + "/";
    this.token = token;
    this.tls = tls == null ? null : tls.getSocketFactory();
  }

  /**
   * Returns whether both have the same servers, namespace and token. If so, this goes on at the
   * other's node, which already knows the process.
   */
  public boolean continueFrom(Nodes other) {
    boolean isSame =
        new HashSet<>(servers).equals(new HashSet<>(other.servers))
            && prefix.equals(other.prefix)
            && token.isSameAs(other.token);
    Address known = other.current.get();
    if (isSame && known != null) {
      current.set(new Address(known.server, known.ip));
    }
    return isSame;
  }

  /** Returns the address of the interface through which nodes are reached. Sends nothing. */
  public String ownAddress() throws IOException {
    IOException failure = null;
    for (URI server : servers) {
      try (DatagramSocket probe = new DatagramSocket()) {
        probe.connect(new InetSocketAddress(InetAddress.getByName(server.getHost()), 7421));
        InetAddress own = probe.getLocalAddress();
        return (own.isAnyLocalAddress() ? InetAddress.getLocalHost() : own).getHostAddress();
      } catch (IOException e) {
        failure = e;
      }
    }
    throw failure;
  }

  /** Tries each node once. All requests of the starter are safe to repeat. */
  public Json send(String method, String path, Object body, String lease, Duration wait)
      throws IOException {
    Set<Address> failed = new HashSet<>();
    IOException failure = null;
    for (Address node = next(failed); node != null; node = next(failed)) {
      try {
        return sendTo(node, method, path, body, lease, wait);
      } catch (RejectedException e) {
        throw e;
      } catch (IOException e) {
        failed.add(node);
        failure = moreTelling(failure, e);
      }
    }
    throw failure;
  }

  /** Like {@link #send}, but begins at another node than the current one, which may hang. */
  public Json sendElsewhere(String method, String path, String lease) throws IOException {
    Address other = anyExcept(Collections.singleton(address()));
    if (other != null) {
      try {
        return sendTo(other, method, path, null, lease, Duration.ZERO);
      } catch (RejectedException e) {
        throw e;
      } catch (IOException e) {
        LogFactory.getLog(Nodes.class).debug("trying all nodes: " + e.getMessage());
      }
    }
    return send(method, path, null, lease, Duration.ZERO);
  }

  /** Sends to one node, and leaves it if it fails. */
  Json sendTo(Address node, String method, String path, Object body, String lease, Duration wait)
      throws IOException {
    long startNs = System.nanoTime();
    try {
      return authorized(node, method, path, body, lease, wait);
    } catch (RejectedException e) {
      throw e;
    } catch (OverloadedException e) {
      leave(node);
      throw new OverloadedException(node + ": " + e.getMessage());
    } catch (IOException | IllegalArgumentException e) {
      leave(node);
      throw failureOf(node, e, startNs);
    }
  }

  /** Opens a stream, which from then on also carries the other requests for that node. */
  NodeStream openStream(Address node, String path) throws IOException {
    if (node.isProxied()) {
      throw new NodeStream.RefusedException(0, "the JVM has a proxy for " + node.server);
    }
    long startNs = System.nanoTime();
    String sent = token.current();
    try {
      Socket socket = node.connect(tls, (int) PATIENCE.toMillis());
      stream = new NodeStream(node, socket, prefix + path, sent);
    } catch (NodeStream.RefusedException e) {
      throw e;
    } catch (IOException | IllegalArgumentException e) {
      throw failureOf(node, e, startNs);
    }
    token.onAccepted(sent);
    answered.add(node.server);
    return stream;
  }

  private IOException failureOf(Address node, Exception cause, long startNs) {
    if (isTurnedAway(cause, System.nanoTime() - startNs)) {
      return new OverloadedException(node + " is overloaded, and admits clients slowly");
    }
    String advice = answered.contains(node.server) ? "" : hint;
    return new IOException(node + ": " + cause + advice, cause);
  }

  /**
   * An overloaded node closes a connection that has waited for its handshake. A load balancer
   * without nodes closes it too, but at once.
   */
  private static boolean isTurnedAway(Exception failure, long waitedNs) {
    return failure instanceof SSLHandshakeException
        && NestedExceptionUtils.getMostSpecificCause(failure) instanceof EOFException
        && waitedNs >= TURNED_AWAY_AFTER.toNanos();
  }

  /** Of two nodes' failures, a refusal says more than an absence. */
  static IOException moreTelling(IOException earlier, IOException later) {
    return earlier instanceof OverloadedException ? earlier : later;
  }

  /** Posts to the node that the last request has reached, and to no other. */
  Json sendOnce(String path, Object body) throws IOException {
    Address node = address();
    try {
      return authorized(node, "POST", path, body, null, Duration.ZERO);
    } catch (IllegalArgumentException e) {
      throw new IOException(node + ": " + e, e);
    }
  }

  /** Returns the node that the last request has reached. */
  public URI current() {
    return address().server;
  }

  private Address address() {
    if (current.get() == null) {
      current.compareAndSet(null, anyExcept(Collections.emptySet()));
    }
    return current.get();
  }

  /** Returns the node for the next attempt, which becomes the current one. Null if all failed. */
  Address next(Set<Address> failed) {
    Address node = address();
    if (!failed.contains(node)) {
      return node;
    }
    Address other = anyExcept(failed);
    if (other != null) {
      current.compareAndSet(node, other);
    }
    return other;
  }

  /** Resolves the names again, and chooses another node if there is one. */
  void leave(Address node) {
    if (current.get() == node) {
      Address other = anyExcept(Collections.singleton(node));
      current.compareAndSet(node, other == null ? new Address(node.server, node.ip) : other);
    }
  }

  /** Chooses at random, so that the clients of a failed node spread over all others. */
  private Address anyExcept(Set<Address> excluded) {
    List<URI> shuffled = new ArrayList<>(servers);
    Collections.shuffle(shuffled);
    for (URI server : shuffled) {
      for (Address address : Address.of(server, resolver)) {
        if (!excluded.contains(address)) {
          return address;
        }
      }
    }
    return null;
  }

  public String token() {
    return token.current();
  }

  /** Prepares a request to a collector, with the nodes' TLS settings and a token. */
  public HttpURLConnection open(URI url, String sent) throws IOException {
    HttpURLConnection request = (HttpURLConnection) url.toURL().openConnection();
    if (tls != null && request instanceof HttpsURLConnection) {
      ((HttpsURLConnection) request).setSSLSocketFactory(tls);
    }
    return withToken(request, sent);
  }

  private static HttpURLConnection withToken(HttpURLConnection request, String sent) {
    request.setInstanceFollowRedirects(false);
    if (!sent.isEmpty()) {
      request.setRequestProperty("authorization", "Bearer " + sent);
    }
    return request;
  }

  private Json authorized(
      Address node, String method, String path, Object body, String lease, Duration wait)
      throws IOException {
    String sent = token.current();
    try {
      Json answer = exchange(node, method, path, body, lease, wait, sent);
      token.onAccepted(sent);
      return answer;
    } catch (RejectedException e) {
      if (e.status != 401 || !token.onRejected(sent)) {
        throw e;
      }
      return exchange(node, method, path, body, lease, wait, token.current());
    }
  }

  private Json exchange(
      Address node,
      String method,
      String path,
      Object body,
      String lease,
      Duration wait,
      String sent)
      throws IOException {
    NodeStream open = stream;
    if (open != null && open.node.equals(node) && open.accepts(sent) && !path.contains("?")) {
      Map<String, Object> message = Json.object("method", method, "path", path, "body", body);
      message.put("lease", lease == null ? "" : lease);
      return checked(open.ask(message, wait.plus(PATIENCE)));
    }
    HttpURLConnection request = withToken(node.open(prefix + path, tls), sent);
    request.setConnectTimeout((int) PATIENCE.toMillis());
    request.setReadTimeout((int) wait.plus(PATIENCE).toMillis());
    request.setRequestMethod(method);
    request.setRequestProperty("accept", "application/json");
    request.setRequestProperty("content-type", "application/json");
    if ("GET".equals(method) && !(request instanceof HttpsURLConnection)) {
      // After a move, the JDK would give this idle connection to the poll, and so undo the move.
      request.setRequestProperty("connection", "close");
    }
    if (lease != null) {
      request.setRequestProperty("lease", lease);
    }
    if (body != null || "PUT".equals(method)) {
      request.setDoOutput(true);
      try (OutputStream out = request.getOutputStream()) {
        out.write((body == null ? "" : Json.write(body)).getBytes(StandardCharsets.UTF_8));
      }
    }
    int status = request.getResponseCode();
    try (InputStream in = status < 400 ? request.getInputStream() : request.getErrorStream()) {
      Json answer = Json.parse(StreamUtils.copyToString(in, StandardCharsets.UTF_8));
      answered.add(node.server);
      if (answer.flag("move") || status == 503 && !path.endsWith("/limits")) {
        // Behind a balancer, only a new connection leads to another node. Once the stream is
        // closed, the JDK ignores this call.
        request.disconnect();
      }
      return checked(status, answer);
    }
  }

  /** Returns the body of a stream's response, or throws as for that of a request. */
  static Json checked(Json response) throws IOException {
    return checked((int) response.number("status"), response.get("body"));
  }

  private static Json checked(int status, Json answer) throws IOException {
    if (status == 503 && OVERLOADED.equals(answer.get("type").value)) {
      throw new OverloadedException(status + " " + answer.text("detail"));
    }
    // A slow upload (408) and a shard that has just moved (421) are no fault of the request.
    if (status >= 500 || status == 408 || status == 421) {
      throw new IOException(status + " " + answer.text("detail"));
    } else if (status >= 300) {
      String detail = answer.text("detail");
      throw new RejectedException(status, detail + advice(status, detail));
    }
    return answer;
  }

  /** Names the setting that would prevent a rejection, or returns an empty text. */
  public static String advice(int status, String detail) {
    if (status == 401) {
      return "; set ssgovern.token, SS_GOVERN_TOKEN or SS_GOVERN_TOKEN_FILE";
    }
    boolean needsTls = status == 400 && detail.startsWith("this port speaks TLS");
    return needsTls
        ? "; set ssgovern.tls-ca or SS_GOVERN_TLS_CA to the file with the nodes' CA certificate"
        : "";
  }
}
