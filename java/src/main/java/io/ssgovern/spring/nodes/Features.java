package io.ssgovern.spring.nodes;

import java.util.Collections;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * What this process obeys and where it cannot, from which nodes compute the status of each rule.
 * {@code sdk/rules/enforcers/reports.py} reads these words.
 */
public final class Features {
  /** Asks the nodes for every kind of rule, including limits and breakers. */
  public static final String FULL = "full";

  private static final Log LOG = LogFactory.getLog(Features.class);

  /** The nodes accept only a short list, so further names of one kind are reported as {@code *}. */
  private static final int NAMES_MAX = 3;

  private static final int NAME_CHARS_MAX = 64;

  private final Runnable onChange;
  private final Set<String> words = ConcurrentHashMap.newKeySet();
  private final Set<String> noted = ConcurrentHashMap.newKeySet();

  Features(Runnable onChange) {
    this.onChange = onChange;
    Collections.addAll(
        words,
        "lane",
        "switch",
        "route",
        "call",
        "timeouts",
        "retries",
        "marked",
        "marked-2",
        "keys",
        FULL);
  }

  /** Reports that this process has a feature. */
  public void add(String feature) {
    if (words.add(feature)) {
      onChange.run();
    }
  }

  /** Reports that a client which makes calls cannot obey timeouts or retries. */
  public void addLack(String feature, String client) {
    String word = "no-" + feature + ":" + client;
    if (noted.add(word)) {
      LOG.warn("the " + feature + " of call rules do not apply to calls through " + client);
      add(word);
    }
  }

  /** Reports that the calls of a client may pass beside the limits and breakers of a service. */
  public void addBypass(String client, String service) {
    if (addNamed("beside:", client + ":", service)) {
      LOG.warn("limits and breakers do not apply to calls of " + service + " through " + client);
    }
  }

  /** Reports that a rule names a fallback which is no bean of this application. */
  public void addMissingFallback(String name) {
    if (addNamed("no-fallback:", "", name)) {
      LOG.warn("a rule names the fallback " + name + ": add a CallFallback bean of that name");
    }
  }

  /** Reports that a limit of a service names a key which this application does not supply. */
  public void addMissingKey(String service, String name) {
    if (addNamed("no-key:", "", service + "/" + name)) {
      LOG.warn(
          String.format(
              "a limit of %s is not enforced, because it needs the key %s: add a LimitKey bean of"
                  + " that name, or name an argument of the guarded method",
              service, name));
    }
  }

  Set<String> all() {
    return new TreeSet<>(words);
  }

  private boolean addNamed(String kind, String detail, String name) {
    if (!noted.add(kind + detail + name)) {
      return false;
    }
    long named = words.stream().filter(word -> word.startsWith(kind)).count();
    if (named <= NAMES_MAX) {
      add(kind + detail + (named < NAMES_MAX && name.length() <= NAME_CHARS_MAX ? name : "*"));
    }
    return true;
  }
}
