package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/**
 * The loop of a long poll: it keeps one request open, and tries the other nodes if that fails.
 *
 * <p>Invariants: after {@link #restart}, a request is built anew, and the response to the one that
 * it supersedes is ignored. A superseded request never goes on to another node.
 */
public abstract class LongPoll {
  /** The longest that a node holds a request. */
  public static final Duration WAIT = Duration.ofSeconds(5);

  private static final long REQUEST_S_MAX = 60;
  private static final long PAUSE_STEP_MS = 200;

  /** Longer than after other failures, because each refusal costs a full node a connection. */
  private static final long REFUSED_PAUSE_MS_MAX = 10_000;

  private final Nodes nodes;
  private final long pauseMsMax;
  private final ThreadPoolExecutor threads = Daemons.pool("ssgovern-poll");
  private volatile CompletableFuture<Json> open = new CompletableFuture<>();

  protected LongPoll(Nodes nodes, long pauseMsMax) {
    this.nodes = nodes;
    this.pauseMsMax = pauseMsMax;
  }

  /** Calls {@link #ask} and applies its response, or calls {@link #idle}. */
  protected abstract void poll(Address node) throws IOException, InterruptedException;

  /** Called when no node has answered, with the number of such rounds directly before this one. */
  protected abstract void onFailure(Exception failure, int earlierFailures);

  /** Called at the first response after {@link #onFailure}. */
  protected void onRecovery() {}

  public final void start() {
    threads.execute(this::run);
  }

  /** Supersedes the open request, which the node ends when the next one arrives. Never blocks. */
  public final void restart() {
    open.cancel(false);
  }

  public final void stop() {
    threads.shutdownNow();
    restart();
  }

  /** Posts to one node. Throws CancellationException once the request is superseded. */
  protected final Json ask(Address node, String path, Object body, Duration wait)
      throws IOException, InterruptedException {
    CompletableFuture<Json> response = open;
    threads.execute(
        () -> {
          try {
            if (!response.isDone()) {
              response.complete(nodes.sendTo(node, "POST", withWait(path, wait), body, null, wait));
            }
          } catch (IOException | RuntimeException e) {
            response.completeExceptionally(e);
          }
        });
    try {
      return response.get(REQUEST_S_MAX, TimeUnit.SECONDS);
    } catch (ExecutionException | TimeoutException e) {
      throw e.getCause() instanceof IOException ? (IOException) e.getCause() : new IOException(e);
    }
  }

  /**
   * Like {@link #ask}, but through a stream, whose node responds only once it has news. Until then,
   * this thread passes the node's pushes to {@code onPush}. The node bounds their number.
   */
  final Json ask(NodeStream stream, Map<String, Object> message, Consumer<Json> onPush)
      throws IOException, InterruptedException {
    CompletableFuture<Json> response = open;
    BlockingQueue<Optional<Json>> pushes = new LinkedBlockingQueue<>();
    response.whenComplete((answer, failure) -> pushes.add(Optional.empty()));
    // Sent even if it is superseded already, because the next poll builds on it.
    stream.send(message, response, push -> pushes.add(Optional.of(push)));
    for (Optional<Json> push = pushes.take(); push.isPresent(); push = pushes.take()) {
      onPush.accept(push.get());
    }
    try {
      return Nodes.checked(response.get());
    } catch (ExecutionException e) {
      throw (IOException) e.getCause();
    }
  }

  /** Returns a path whose request waits for a change. */
  public static String withWait(String path, Duration wait) {
    long ms = wait.toMillis();
    return path + "?wait=" + (ms % 1000 == 0 ? ms / 1000 + "s" : ms + "ms");
  }

  /** Ends this attempt, and begins the next one without a pause. Never returns normally. */
  protected final void repeat() {
    throw new CancellationException();
  }

  /** Sends nothing, and throws CancellationException at the next {@link #restart}. */
  protected final void idle() throws InterruptedException {
    try {
      open.get();
    } catch (ExecutionException e) {
      throw new IllegalStateException("only a request can fail", e);
    }
  }

  private void run() {
    try {
      for (int failures = 0; !threads.isShutdown(); ) {
        try {
          pollAnyNode();
          if (failures > 0) {
            onRecovery();
          }
          failures = 0;
        } catch (IOException | RuntimeException e) {
          // This loop must outlive any response, or the process would keep its lists for ever.
          if (!threads.isShutdown()) {
            onFailure(e, failures++);
          }
          long maxMs = e instanceof Nodes.OverloadedException ? REFUSED_PAUSE_MS_MAX : pauseMsMax;
          long boundMs = Math.min(maxMs, PAUSE_STEP_MS * failures);
          Thread.sleep(ThreadLocalRandom.current().nextLong(1 + boundMs));
        }
      }
    } catch (InterruptedException stopped) {
      Thread.currentThread().interrupt();
    }
  }

  private void pollAnyNode() throws IOException, InterruptedException {
    Set<Address> failed = new HashSet<>();
    IOException failure = null;
    for (Address node = nodes.next(failed); node != null; node = nodes.next(failed)) {
      // Before the request is built, so that no change can fall between the two.
      open = new CompletableFuture<>();
      try {
        poll(node);
        return;
      } catch (CancellationException superseded) {
        if (Thread.interrupted()) {
          throw new InterruptedException();
        }
      } catch (Nodes.RejectedException e) {
        throw e;
      } catch (IOException e) {
        failed.add(node);
        failure = Nodes.moreTelling(failure, e);
      }
    }
    throw failure;
  }
}
