package io.ssgovern.spring;

import java.io.IOException;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.SSLContext;

/** Sends requests to the HTTP API of one namespace, and moves to the next node when one fails. */
final class Nodes {
  /** How long a node may take beyond the wait that a request asks for. */
  static final Duration PATIENCE = Duration.ofSeconds(3);

  /** A node has answered that the request itself is wrong, so no other node is asked. */
  static final class RejectedException extends IOException {
    private static final long serialVersionUID = 1;
    final int status;

    RejectedException(int status, String message) {
      super(message);
      this.status = status;
    }
  }

  private final List<URI> servers;
  private final String prefix;
  private final String token;
  private final HttpClient client;
  private volatile int current;

  Nodes(List<String> servers, String namespace, String token, SSLContext tls) {
    this.servers = servers.stream().map(each -> parse(each.strip(), tls != null)).toList();
    this.prefix = "/api/v1/namespaces/" + Facts.quote(namespace, "") + "/";
    this.token = token.strip();
    if (servers.isEmpty()) {
      throw new IllegalArgumentException("ssgovern.server is empty: name a node's HTTP port");
    } else if (!this.token.matches("[!-~]*")) {
      // The JDK's own complaint would quote the header.
      throw new IllegalArgumentException("ssgovern.token has characters that no token has");
    }
    HttpClient.Builder builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1);
    client = (tls == null ? builder : builder.sslContext(tls)).connectTimeout(PATIENCE).build();
    current = ThreadLocalRandom.current().nextInt(servers.size());
  }

  private static URI parse(String server, boolean hasTls) {
    String url = server.contains("://") ? server : (hasTls ? "https://" : "http://") + server;
    boolean lacksPort = !server.contains("://") && !server.matches(".*:\\d+/?");
    URI uri = URI.create(url.replaceAll("/+$", "") + (lacksPort ? ":7421" : ""));
    if (uri.getHost() == null || !uri.getScheme().matches("(?i)https?")) {
      throw new IllegalArgumentException("ssgovern.server: write " + server + " as host:port");
    }
    return uri;
  }

  /** Returns the address of the interface through which nodes are reached. Sends nothing. */
  String ownAddress() throws IOException {
    try (DatagramSocket probe = new DatagramSocket()) {
      probe.connect(InetAddress.getByName(servers.get(current).getHost()), 7421);
      InetAddress own = probe.getLocalAddress();
      return (own.isAnyLocalAddress() ? InetAddress.getLocalHost() : own).getHostAddress();
    }
  }

  /** Tries each node once. All requests of the starter are safe to repeat. */
  Json send(String method, String path, Object body, String lease, Duration wait)
      throws IOException, InterruptedException {
    IOException failure = null;
    int first = current;
    for (int tried = 0; tried < servers.size(); tried++) {
      int index = (first + tried) % servers.size();
      HttpRequest.Builder request =
          HttpRequest.newBuilder(URI.create(servers.get(index) + prefix + path))
              .timeout(wait.plus(PATIENCE))
              .header("content-type", "application/json")
              .method(
                  method,
                  HttpRequest.BodyPublishers.ofString(body == null ? "" : Json.write(body)));
      if (!token.isEmpty()) {
        request.header("authorization", "Bearer " + token);
      }
      if (lease != null) {
        request.header("lease", lease);
      }
      try {
        return read(client.send(request.build(), HttpResponse.BodyHandlers.ofString()));
      } catch (RejectedException e) {
        throw e;
      } catch (IOException | IllegalArgumentException e) {
        String hint = "; ssgovern.server must name a node's HTTP port, by default 7421";
        failure = new IOException(servers.get(index) + ": " + e + hint, e);
        current = (index + 1) % servers.size();
      }
    }
    throw failure;
  }

  private static Json read(HttpResponse<String> response) throws IOException {
    int status = response.statusCode();
    Json answer = Json.parse(response.body());
    if (status >= 500) {
      throw new IOException(status + " " + answer.text("detail"));
    } else if (status >= 300) {
      String hint = status == 401 ? "; set ssgovern.token" : "";
      throw new RejectedException(status, answer.text("detail") + hint);
    }
    return answer;
  }
}
