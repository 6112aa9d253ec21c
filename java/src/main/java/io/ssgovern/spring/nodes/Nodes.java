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
import java.util.stream.Collectors;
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
  private final String token;
  private final SSLSocketFactory tls;
  private final Set<URI> answered = ConcurrentHashMap.newKeySet();
  private volatile int current;

  /** Uses TLS for every server without a scheme, unless {@code tls} is null. */
  public Nodes(List<String> servers, String namespace, String token, SSLContext tls) {
    this.servers =
        servers.stream().map(each -> parse(each.trim(), tls != null)).collect(Collectors.toList());
    this.prefix = "/api/v1/namespaces/" + Facts.quote(namespace, "") + "/";
    this.token = token.trim();
    if (servers.isEmpty()) {
      throw new IllegalArgumentException("ssgovern.server is empty: name a node's HTTP port");
    } else if (!this.token.matches("[!-~]*")) {
      // The JDK's own complaint would quote the header.
      throw new IllegalArgumentException("ssgovern.token has characters that no token has");
    }
    this.tls = tls == null ? null : tls.getSocketFactory();
    current = ThreadLocalRandom.current().nextInt(servers.size());
  }

  /** Returns the URL of one entry of {@code ssgovern.server}. */
  public static URI parse(String server, boolean hasTls) {
    String url = server.contains("://") ? server : (hasTls ? "https://" : "http://") + server;
    boolean lacksPort = !server.contains("://") && !server.matches(".*:\\d+/?");
    URI uri = URI.create(url.replaceAll("/+$", "") + (lacksPort ? ":7421" : ""));
    if (uri.getHost() == null || !uri.getScheme().matches("(?i)https?")) {
      throw new IllegalArgumentException("ssgovern.server: write " + server + " as host:port");
    }
    return uri;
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
        return exchange(servers.get(index), method, path, body, lease, wait);
      } catch (RejectedException e) {
        throw e;
      } catch (IOException | IllegalArgumentException e) {
        String hint =
            answered.contains(servers.get(index))
                ? ""
                : "; is that a node's HTTP port, by default 7421?";
        failure = new IOException(servers.get(index) + ": " + e + hint, e);
        current = (index + 1) % servers.size();
      }
    }
    throw failure;
  }

  private Json exchange(
      URI server, String method, String path, Object body, String lease, Duration wait)
      throws IOException {
    HttpURLConnection request =
        (HttpURLConnection) URI.create(server + prefix + path).toURL().openConnection();
    if (tls != null && request instanceof HttpsURLConnection) {
      ((HttpsURLConnection) request).setSSLSocketFactory(tls);
    }
    request.setConnectTimeout((int) PATIENCE.toMillis());
    request.setReadTimeout((int) wait.plus(PATIENCE).toMillis());
    request.setInstanceFollowRedirects(false);
    request.setRequestMethod(method);
    request.setRequestProperty("accept", "application/json");
    request.setRequestProperty("content-type", "application/json");
    if (!token.isEmpty()) {
      request.setRequestProperty("authorization", "Bearer " + token);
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
      answered.add(server);
      return checked(status, answer);
    }
  }

  private static Json checked(int status, Json answer) throws IOException {
    if (status >= 500) {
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
      return "; set ssgovern.token";
    }
    boolean needsTls = status == 400 && detail.startsWith("this port speaks TLS");
    return needsTls ? "; set ssgovern.tls-ca to the file with the nodes' CA certificate" : "";
  }
}
