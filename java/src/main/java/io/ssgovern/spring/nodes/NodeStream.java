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
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.java_websocket.WebSocket;
import org.java_websocket.client.WebSocketClient;
import org.java_websocket.exceptions.WebsocketNotConnectedException;
import org.java_websocket.framing.CloseFrame;
import org.java_websocket.framing.Framedata;
import org.java_websocket.framing.PongFrame;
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

  /** A heartbeat asks for a response only if the node was not heard since the last one. */
  private static final long HEARD_LATELY_NS = HEARTBEAT.plusMillis(100).toNanos();

  /** The status of a response that leaves its poll open. */
  private static final int PARTIAL = 206;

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

  /** When the node last sent anything, by {@link System#nanoTime}. */
  volatile long heardNs = System.nanoTime();

  private final Client client;
  private final CompletableFuture<Json> opened = new CompletableFuture<>();
  private final Map<Long, CompletableFuture<Json>> waiting = new ConcurrentHashMap<>();
  private final Map<Long, Consumer<Json>> pushed = new ConcurrentHashMap<>();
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

  /**
   * Sends a message. The node's response has {@code status} and {@code body}. Before it, {@code
   * onPush} gets the body of each push, in the connection's thread.
   */
  void send(Map<String, Object> message, CompletableFuture<Json> response, Consumer<Json> onPush) {
    long number = numbers.incrementAndGet();
    message.put("request", number);
    waiting.put(number, response);
    pushed.put(number, onPush);
    response.whenComplete(
        (answer, failure) -> {
          waiting.remove(number);
          pushed.remove(number);
        });
    try {
      client.send(Json.write(message));
    } catch (WebsocketNotConnectedException e) {
      response.completeExceptionally(new IOException("the stream has ended", e));
    }
  }

  /** Sends a message, and waits for the node's response. */
  Json ask(Map<String, Object> message, Duration timeout) throws IOException {
    CompletableFuture<Json> response = new CompletableFuture<>();
    send(message, response, push -> {});
    return await(response, timeout);
  }

  /** Sends a heartbeat, unless another message is about to do for one. */
  void beat(boolean isSending) {
    try {
      if (System.nanoTime() - heardNs > HEARD_LATELY_NS) {
        client.sendPing();
      } else if (!isSending) {
        // Writing a response costs a node more than reading the heartbeat.
        client.sendFrame(new PongFrame());
      }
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
      heardNs = System.nanoTime();
      Json message = Json.parse(text);
      long number = (long) message.number("request");
      if (message.number("status") == PARTIAL) {
        pushed.getOrDefault(number, superseded -> {}).accept(message.get("body"));
        return;
      }
      CompletableFuture<Json> response = waiting.get(number);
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
