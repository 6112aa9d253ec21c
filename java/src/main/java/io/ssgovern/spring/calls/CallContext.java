package io.ssgovern.spring.calls;

import io.ssgovern.spring.records.Trace;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Matching;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/**
 * What a request passes on to the calls that it causes. Mirrors the SDK's {@code
 * sdk/calls/context.py}.
 *
 * <p>Headers are claims of another process: a bad one is ignored, and never fails a request.
 */
public final class CallContext {
  public final String lane;

  /** The members of the request's {@code baggage} header, except for the lane. */
  final String baggage;

  /** Whether a request is being served, which has had its chance to enter a lane. */
  public final boolean isServed;

  /** Which attempt of its caller the request is, from 1. */
  public final int attempt;

  /** The request's span, or null if it is not recorded. */
  public final Trace span;

  public CallContext(String lane, String baggage, boolean isServed) {
    this(lane, baggage, isServed, 1, null);
  }

  private CallContext(String lane, String baggage, boolean isServed, int attempt, Trace span) {
    this.span = span;
    this.attempt = attempt;
    this.lane = lane;
    this.baggage = baggage;
    this.isServed = isServed;
  }

  public static final CallContext NONE = new CallContext("", "", false);
  public static final Predicate<String> IS_LANE =
      Matching.whole(Pattern.compile("[A-Za-z0-9._-]{1,64}"));
  public static final String LANE_MEMBER = "ssg.lane";

  private static final Predicate<String> IS_NUMBER = Matching.whole(Pattern.compile("[0-9]{1,9}"));
  private static final int BAGGAGE_CHARS_MAX = 8192;
  private static final int CALLER_CHARS_MAX = 2048;

  /** Reads the headers of a request that arrives. */
  public static CallContext of(Facts.Message request) {
    CallContext found = ofBaggage(request.header("baggage"));
    String named = passable(request.header("service-lane"), CALLER_CHARS_MAX);
    named = named.substring(named.lastIndexOf('/') + 1);
    String lane =
        found.lane.isEmpty() && !named.isEmpty() && IS_LANE.test(named) ? named : found.lane;
    String attempt = request.header("ssg-attempt");
    int number = attempt != null && IS_NUMBER.test(attempt) ? Integer.parseInt(attempt) : 1;
    return new CallContext(lane, found.baggage, true, number, null);
  }

  /** Returns an arriving request with the caller that it claims to have. */
  public static Facts factsOf(Facts.Message request, String lane) {
    Map<String, String> labels = new LinkedHashMap<>();
    String pairs = passable(request.header("ssg-labels"), CALLER_CHARS_MAX);
    for (String pair : pairs.isEmpty() ? new String[0] : pairs.split(",")) {
      String[] parts = pair.split("=", 2);
      labels.put(Facts.unquote(parts[0]), parts.length == 1 ? "" : Facts.unquote(parts[1]));
    }
    String caller = Facts.unquote(passable(request.header("ssg-caller"), CALLER_CHARS_MAX));
    return new Facts(request, caller, labels, lane);
  }

  public CallContext inLane(String name) {
    return new CallContext(name, baggage, isServed, attempt, span);
  }

  public CallContext under(Trace parent) {
    return new CallContext(lane, baggage, isServed, attempt, parent);
  }

  /**
   * Returns the {@code baggage} header of a call. The call's own members replace inherited ones.
   */
  public String baggageWith(String own) {
    String members = baggage;
    if (Facts.present(own) != null) {
      Map<String, String> byKey = new LinkedHashMap<>();
      for (String member : (ofBaggage(own).baggage + "," + baggage).split(",")) {
        if (!member.trim().isEmpty()) {
          byKey.putIfAbsent(member.split("=", 2)[0].trim(), member.trim());
        }
      }
      members = String.join(",", byKey.values());
    }
    if (lane.isEmpty()) {
      return members;
    }
    String joined = LANE_MEMBER + "=" + lane + (members.isEmpty() ? "" : "," + members);
    // The callee ignores a header that is too long, so drop the members that do not fit.
    boolean fits = joined.length() <= BAGGAGE_CHARS_MAX;
    return fits ? joined : joined.substring(0, joined.lastIndexOf(',', BAGGAGE_CHARS_MAX));
  }

  private static CallContext ofBaggage(String header) {
    String members = passable(header, BAGGAGE_CHARS_MAX);
    if (!members.contains(LANE_MEMBER)) {
      return new CallContext("", members, true);
    }
    String lane = "";
    List<String> others = new ArrayList<>();
    for (String member : members.split(",")) {
      String[] parts = member.split("=", 2);
      if (LANE_MEMBER.equals(parts[0].trim())) {
        String value = parts.length == 1 ? "" : parts[1].split(";", 2)[0].trim();
        lane = lane.isEmpty() && IS_LANE.test(value) ? value : lane;
      } else if (!member.trim().isEmpty()) {
        others.add(member.trim());
      }
    }
    return new CallContext(lane, String.join(",", others), true);
  }

  /** Returns a header if every HTTP library can forward it; else "". */
  private static String passable(String header, int charsMax) {
    if (header == null || header.length() > charsMax) {
      return "";
    }
    String text = header.replace('\t', ' ');
    for (int index = 0; index < text.length(); index++) {
      if (text.charAt(index) < ' ' || text.charAt(index) > '~') {
        return "";
      }
    }
    return text.trim();
  }
}
