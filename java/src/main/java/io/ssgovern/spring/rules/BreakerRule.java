package io.ssgovern.spring.rules;

import io.ssgovern.spring.json.Json;
import java.util.BitSet;
import java.util.List;
import java.util.function.Function;
import java.util.function.Predicate;

/** A rule that stops the calls to a failing instance, method or service. */
public final class BreakerRule {
  /** The value of a mark. A service of 0.9.0 sends 1, and may also mark its callers' mistakes. */
  public static final String MARK = "2";

  private static final String EJECTION =
      "{'id':'default#ejection','level':'instance','status':['5xx'],"
          + "'errors':['connect','timeout','reset'],'in_a_row':5,'ratio':0.5,'of_at_least':20,"
          + "'within_s':10,'open_for_s':5,'longest_s':60,'probe_calls':1,'probe_every_s':2,"
          + "'never_more_than':0.5,'marked_by_default':true}";

  /** The SDK's breaker for calls that match no rule of the level instance. */
  public static final BreakerRule DEFAULT_EJECTION =
      new BreakerRule(Json.parse(EJECTION.replace('\'', '"')));

  public final String id;
  public final Predicate<Facts> match;

  /** One of instance, method and service. */
  public final String level;

  /** A call that takes longer has failed. This and the two thresholds are infinite if unset. */
  public final double slowS;

  public final double inRow;
  public final double ratio;
  public final double ofAtLeast;
  public final double withinS;
  public final double openForS;
  public final double longestS;
  public final int probeCalls;

  /** The path to probe, or empty if real calls are the probes. */
  public final String probeHttp;

  public final double probeEveryS;
  public final double neverMoreThan;
  public final Refusal refusal;

  /** Returns the pattern of rpc or path by which a matching call fits, or null. */
  public final Function<Facts, String> patternOf;

  private final BitSet statuses = new BitSet();
  private final List<String> errors;
  private final boolean countsAnyMark;
  private final boolean countsMark;

  /** Reads a breaker from the answer of {@code pollServices}. */
  public BreakerRule(Json rule) {
    id = rule.text("id");
    match = Matching.match(rule.get("match"));
    patternOf = Matching.matchedPattern(rule.get("match"));
    level = rule.text("level");
    for (String pattern : rule.get("status").list(Json::text)) {
      int first = Integer.parseInt(pattern.replace('x', '0'));
      statuses.set(first, first + (pattern.endsWith("xx") ? 100 : 1));
    }
    errors = rule.get("errors").list(Json::text);
    countsAnyMark = rule.flag("marked");
    countsMark = rule.flag("marked_by_default");
    slowS = rule.number("slower_than_s", Double.POSITIVE_INFINITY);
    inRow = rule.number("in_a_row", Double.POSITIVE_INFINITY);
    ratio = rule.number("ratio", Double.POSITIVE_INFINITY);
    ofAtLeast = rule.number("of_at_least");
    withinS = rule.number("within_s");
    openForS = rule.number("open_for_s");
    longestS = rule.number("longest_s");
    probeCalls = (int) rule.number("probe_calls");
    probeHttp = rule.text("probe_http");
    probeEveryS = rule.number("probe_every_s");
    neverMoreThan = rule.number("never_more_than");
    refusal = new Refusal("breaker", id, Answer.read(rule.get("answer")), rule.text("fallback"));
  }

  /** Whether an outcome is a failure. The error and the mark are null if there was none. */
  public boolean isFailure(int status, String error, String mark) {
    return error == null
        ? statuses.get(status) || countsAnyMark && mark != null || countsMark && MARK.equals(mark)
        : errors.contains("refused".equals(error) ? "connect" : error);
  }
}
