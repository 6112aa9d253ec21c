package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.util.List;
import java.util.Map;

/** The imported items, as a part of the process's poll. No method waits for a refresh. */
public interface PolledItems {
  /**
   * Returns the id under which the items were first read, or null if they need other servers,
   * another namespace, group or token, and so keep their own poll.
   */
  String join(Nodes nodes, String group, Runnable restartPoll);

  /** Names the items that the application runs without, because no node has answered for them. */
  List<String> unknown();

  /**
   * Whether an item arrived too late for the beans that read it. This becomes true before {@link
   * #unknown} omits the item.
   */
  boolean needsRestart();

  /** While the process's poll does not carry the items, they use their own. */
  void setCarried(boolean isCarried);

  /** Returns the body of {@code pollItems} without its id, or null once they are not followed. */
  Map<String, Object> state() throws IOException;

  /** Reads {@code items} and {@code items_problem}. */
  void onAnswer(Json answer);

  /** Called when no node has answered. */
  void onFailure(Exception failure);
}
