package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** What the polls of one stream have told its node, so that the next names only the changes. */
final class StreamPoll {
  private static final long APPLIED_AGO_MS_MAX = 3_600_000;

  final NodeStream stream;

  /** That of the last response. While it is null, the node responds even without news. */
  String reporting;

  /** How many responses in a row have asked for the whole state. */
  int resends;

  boolean hasAnswered;

  /** The node handles all polls of a stream in order, also those whose response is ignored. */
  Map<String, Object> sent;

  /** When the first push was applied that no poll has confirmed, by {@link System#nanoTime}. */
  private Long pushedNs;

  private final AtomicBoolean isConfirmationDue = new AtomicBoolean();

  StreamPoll(NodeStream stream) {
    this.stream = stream;
  }

  /** Notes that a push has been applied. */
  void onPush() {
    pushedNs = pushedNs == null ? Long.valueOf(System.nanoTime()) : pushedNs;
    isConfirmationDue.set(true);
  }

  /** Returns the message that carries a poll, which confirms all pushes. */
  Map<String, Object> message(Object poll) {
    Map<String, Object> message = Json.object("poll", poll, "reporting", reporting);
    if (pushedNs != null) {
      long agoMs = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - pushedNs);
      message.put("applied_ago_ms", Math.min(agoMs, APPLIED_AGO_MS_MAX));
    }
    pushedNs = null;
    isConfirmationDue.set(false);
    return message;
  }

  /** Sends a heartbeat, or starts a poll that confirms the pushes. Any thread may call this. */
  void beat(Runnable restartPoll) {
    boolean isDue = isConfirmationDue.getAndSet(false);
    stream.beat(isDue);
    if (isDue) {
      restartPoll.run();
    }
  }

  /** Returns the field {@code changes} of a poll, or null if only a whole state can say them. */
  Map<String, Object> changesTo(Map<String, Object> state) {
    if (sent == null
        || !sent.keySet().equals(state.keySet())
        || !Objects.equals(sent.get("lease"), state.get("lease"))) {
      return null;
    }
    Map<String, Object> changes = Json.object();
    if (!Objects.equals(sent.get("items"), state.get("items"))) {
      changes.put("items", state.get("items"));
    }
    if (!Objects.equals(sent.get("services"), state.get("services"))) {
      Map<?, ?> before = new HashMap<>((Map<?, ?>) sent.get("services"));
      Map<?, ?> after = new HashMap<>((Map<?, ?>) state.get("services"));
      // A process never stops following a service.
      List<?> changed = new ArrayList<>((List<?>) after.remove("services"));
      changed.removeAll((List<?>) before.remove("services"));
      if (!before.equals(after)) {
        return null;
      }
      changes.put("services", changed);
    }
    return changes;
  }
}
