package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.java_websocket.WebSocket;
import org.java_websocket.client.WebSocketClient;
import org.java_websocket.exceptions.WebsocketNotConnectedException;
import org.java_websocket.framing.CloseFrame;
import org.java_websocket.framing.Framedata;
import org.java_websocket.handshake.ServerHandshake;

/**
 * One WebSocket to one node: {@code openStream}. It matches each response to its request.
 *
 * <p>Invariant: once the connection has ended, every request has a response or a failure.
 */
final class NodeStream {
  static final Duration HEARTBEAT = Duration.ofSeconds(1);

  /** A second less than a node waits by default, so that another node hears of us in time. */
  private static final Duration SILENCE_MAX = Duration.ofSeconds(4);

  /** Half of what a node allows. */
  private static final int REQUESTS_MAX = 16;

  private static final Pattern STATUS = Pattern.compile("status code received: (\\d{3})");

  /** The other side has answered, but not with a WebSocket. */
  static final class RefusedException extends IOException {
    private static final long serialVersionUID = 1;

    /** That of the HTTP response, or 0. */
    final int status;

    RefusedException(int status, String message) {
      super(message);
      this.status = status;
    }
  }

  final Address node;
  final String token;

  /** When the node last sent a pong, by {@link System#nanoTime}. */
  volatile long heardNs = System.nanoTime();

  private final Client client;
  private final CompletableFuture<Json> opened = new CompletableFuture<>();
  private final Map<Long, CompletableFuture<Json>> waiting = new ConcurrentHashMap<>();
  private final AtomicLong numbers = new AtomicLong();

  /** Takes over a connected socket, which has TLS if the node needs it. */
  @SuppressWarnings("deprecation")
  NodeStream(Address node, Socket socket, String path, String token) throws IOException {
    this.node = node;
    this.token = token;
    client = new Client(URI.create("ws://" + node.server.getRawAuthority() + node.path(path)));
    socket.setSoTimeout((int) SILENCE_MAX.toMillis());
    client.setSocket(socket);
    client.setTcpNoDelay(true);
    client.setDaemon(true);
    client.setConnectionLostTimeout(0);
    client.connect();
    try {
      await(opened, Nodes.PATIENCE);
    } catch (IOException e) {
      socket.close();
      throw e;
    }
  }

  /** Whether it can take another request of this token. */
  boolean accepts(String sent) {
    return client.isOpen() && token.equals(sent) && waiting.size() < REQUESTS_MAX;
  }

  /** Sends a message. The node's response has {@code status} and {@code body}. */
  void send(Map<String, Object> message, CompletableFuture<Json> response) {
    long number = numbers.incrementAndGet();
    message.put("request", number);
    waiting.put(number, response);
    response.whenComplete((answer, failure) -> waiting.remove(number));
    try {
      client.send(Json.write(message));
    } catch (WebsocketNotConnectedException e) {
      response.completeExceptionally(new IOException("the stream has ended", e));
    }
  }

  /** Sends a message, and waits for the node's response. */
  Json ask(Map<String, Object> message, Duration timeout) throws IOException {
    CompletableFuture<Json> response = new CompletableFuture<>();
    send(message, response);
    return await(response, timeout);
  }

  /** Sends a heartbeat, which the node answers. */
  void ping() {
    try {
      client.sendPing();
    } catch (WebsocketNotConnectedException theOpenPollFails) {
      close();
    }
  }

  /** Says goodbye, so that the node does not take this process for dead. Never blocks. */
  void close() {
    client.close();
    onEnd(new IOException("the stream was closed"));
  }

  private void onEnd(IOException failure) {
    opened.completeExceptionally(failure);
    waiting.values().forEach(response -> response.completeExceptionally(failure));
  }

  private static Json await(CompletableFuture<Json> response, Duration timeout) throws IOException {
    try {
      return response.get(timeout.toMillis(), TimeUnit.MILLISECONDS);
    } catch (ExecutionException e) {
      throw (IOException) e.getCause();
    } catch (TimeoutException e) {
      throw new SocketTimeoutException("no response in time");
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException();
    } finally {
      response.cancel(false);
    }
  }

  private final class Client extends WebSocketClient {
    private volatile Exception error;

    Client(URI url) {
      super(
          url,
          token.isEmpty()
              ? Collections.emptyMap()
              : Collections.singletonMap("authorization", "Bearer " + token));
    }

    @Override
    public void onOpen(ServerHandshake handshake) {
      opened.complete(new Json(null));
    }

    @Override
    public void onMessage(String text) {
      Json message = Json.parse(text);
      CompletableFuture<Json> response = waiting.get((long) message.number("request"));
      if (response != null) {
        response.complete(message);
      }
    }

    @Override
    public void onWebsocketPong(WebSocket connection, Framedata frame) {
      heardNs = System.nanoTime();
    }

    @Override
    public void onError(Exception failure) {
      error = failure;
      close();
    }

    @Override
    public void onClose(int code, String reason, boolean isRemote) {
      String detail = reason == null || reason.isEmpty() ? "closed or silent" : reason;
      Matcher status = STATUS.matcher(detail);
      if (status.find()) {
        onEnd(new RefusedException(Integer.parseInt(status.group(1)), "status " + status.group(1)));
      } else if (code == CloseFrame.POLICY_VALIDATION || code == CloseFrame.TOOBIG) {
        onEnd(new Nodes.RejectedException(400, detail));
      } else {
        onEnd(new IOException("the stream has ended: " + detail, error));
      }
    }
  }
}
