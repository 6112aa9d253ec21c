package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.DatagramSocket;
import java.net.HttpURLConnection;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import org.springframework.util.StreamUtils;

/** Sends requests to the HTTP API of one namespace, and moves to the next node when one fails. */
public final class Nodes {
  /** How long a node may take beyond the wait that a request asks for. */
  public static final Duration PATIENCE = Duration.ofSeconds(3);

  /** A node has answered that the request itself is wrong, so no other node is asked. */
  public static final class RejectedException extends IOException {
    private static final long serialVersionUID = 1;
    public final int status;

    RejectedException(int status, String message) {
      super(message);
      this.status = status;
    }
  }

  private final List<URI> servers;
  private final String prefix;
  private final String hint;
  private final Token token;
  private final SSLSocketFactory tls;
  private final Set<URI> answered = ConcurrentHashMap.newKeySet();
  private volatile int current;

  /** Without {@code tls}, a server with TLS is verified by the JDK's own authorities. */
  public Nodes(Servers servers, String namespace, Token token, SSLContext tls) {
    this.servers = servers.urls;
    this.hint = servers.hint();
    this.prefix = "/api/v1/namespaces/" + Facts.quote(namespace, "") + "/";
    this.token = token;
    this.tls = tls == null ? null : tls.getSocketFactory();
    current = ThreadLocalRandom.current().nextInt(this.servers.size());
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
    IOException failure = null;
    int first = current;
    for (int tried = 0; tried < servers.size(); tried++) {
      int index = (first + tried) % servers.size();
      try {
        return authorized(servers.get(index), method, path, body, lease, wait);
      } catch (RejectedException e) {
        throw e;
      } catch (IOException | IllegalArgumentException e) {
        String advice = answered.contains(servers.get(index)) ? "" : hint;
        failure = new IOException(servers.get(index) + ": " + e + advice, e);
        current = (index + 1) % servers.size();
      }
    }
    throw failure;
  }

  /** Posts to the node that the last request has reached, and to no other. */
  Json sendOnce(String path, Object body) throws IOException {
    URI server = servers.get(current);
    try {
      return authorized(server, "POST", path, body, null, Duration.ZERO);
    } catch (IllegalArgumentException e) {
      throw new IOException(server + ": " + e, e);
    }
  }

  /** Returns the node that the last request has reached. */
  public URI current() {
    return servers.get(current);
  }

  public String token() {
    return token.current();
  }

  /** Prepares a request to a node or a collector, with the nodes' TLS settings and a token. */
  public HttpURLConnection open(URI url, String sent) throws IOException {
    HttpURLConnection request = (HttpURLConnection) url.toURL().openConnection();
    if (tls != null && request instanceof HttpsURLConnection) {
      ((HttpsURLConnection) request).setSSLSocketFactory(tls);
    }
    request.setInstanceFollowRedirects(false);
    if (!sent.isEmpty()) {
      request.setRequestProperty("authorization", "Bearer " + sent);
    }
    return request;
  }

  private Json authorized(
      URI server, String method, String path, Object body, String lease, Duration wait)
      throws IOException {
    String sent = token.current();
    try {
      Json answer = exchange(server, method, path, body, lease, wait, sent);
      token.onAccepted(sent);
      return answer;
    } catch (RejectedException e) {
      if (e.status != 401 || !token.onRejected(sent)) {
        throw e;
      }
      return exchange(server, method, path, body, lease, wait, token.current());
    }
  }

  private Json exchange(
      URI server, String method, String path, Object body, String lease, Duration wait, String sent)
      throws IOException {
    HttpURLConnection request = open(URI.create(server + prefix + path), sent);
    request.setConnectTimeout((int) PATIENCE.toMillis());
    request.setReadTimeout((int) wait.plus(PATIENCE).toMillis());
    request.setRequestMethod(method);
    request.setRequestProperty("accept", "application/json");
    request.setRequestProperty("content-type", "application/json");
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
      answered.add(server);
      return checked(status, answer);
    }
  }

  private static Json checked(int status, Json answer) throws IOException {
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
