package io.ssgovern.spring.records;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A span's place in its trace, as in W3C's Trace Context.
 *
 * <p>Headers are claims of another process: a bad one is ignored, and never fails a request.
 */
public final class Trace {
  private static final int SAMPLED = 1;
  private static final int KNOWN_FLAGS = 3;
  private static final int HEADER_CHARS = 55;
  private static final int STATE_CHARS_MAX = 512;
  private static final int RELATED_CALLS_MAX = 32;
  private static final char[] DIGITS = "0123456789abcdef".toCharArray();
  private static final Pattern PRINTABLE = Pattern.compile("[ -~]*");
  private static final Pattern HEADER =
      Pattern.compile("([0-9a-f]{2})-([0-9a-f]{16})([0-9a-f]{16})-([0-9a-f]{16})-([0-9a-f]{2})");

  private final long high;
  private final long low;
  private final long id;
  private final int flags;
  private long parentId;

  /** The header {@code tracestate}, or an empty text. */
  public String state = "";

  /** The {@code traceparent} with which the request came, or null. */
  String came;

  /** Whether a tracing library has made this span, or an ancestor in this process. */
  boolean isForeign;

  /** Whether that library sends this trace to a collector, so that our spans would repeat it. */
  boolean isExported;

  /** Whether the starter sends the spans of this trace even if they neither fail nor are slow. */
  boolean isChosen;

  /** The first calls of a request, which become spans too if one of them or the request does. */
  private List<SentCall> calls;

  private boolean hasKeptCall;
  private RequestStatements statements;

  private Trace(long high, long low, long id, int flags) {
    this.high = high;
    this.low = low;
    this.id = id;
    this.flags = flags;
    isChosen = isSampled();
  }

  /** Returns the span that a {@code traceparent} names. Returns null for null or a bad header. */
  public static Trace parse(String header, String state) {
    Matcher parts = header == null ? null : HEADER.matcher(header);
    if (parts == null || !parts.lookingAt() || header.startsWith("ff")) {
      return null;
    }
    // Versions after 00 may append fields.
    if (header.length() > HEADER_CHARS
        && (header.startsWith("00") || header.charAt(HEADER_CHARS) != '-')) {
      return null;
    }
    Trace found =
        new Trace(
            Long.parseUnsignedLong(parts.group(2), 16),
            Long.parseUnsignedLong(parts.group(3), 16),
            Long.parseUnsignedLong(parts.group(4), 16),
            Integer.parseInt(parts.group(5), 16) & KNOWN_FLAGS);
    // W3C's rule is to shorten a long state by whole entries.
    String kept =
        state == null || state.length() <= STATE_CHARS_MAX
            ? state
            : state.substring(0, Math.max(0, state.lastIndexOf(',', STATE_CHARS_MAX)));
    if (kept != null && PRINTABLE.matcher(kept).matches()) {
      found.state = kept;
    }
    found.came = header;
    return found.id == 0 || (found.high | found.low) == 0 ? null : found;
  }

  static Trace root(boolean isSampled) {
    return new Trace(randomId(), randomId(), randomId(), isSampled ? SAMPLED : 0);
  }

  Trace child() {
    Trace child = new Trace(high, low, randomId(), flags);
    child.parentId = id;
    child.state = state;
    child.isForeign = isForeign;
    child.isExported = isExported;
    child.isChosen = isChosen;
    return child;
  }

  /** Notes the parent of a tracing library's span, unless that is in another trace. */
  void adopt(Trace parent) {
    if (parent.high == high && parent.low == low) {
      parentId = parent.id;
      state = parent.state;
      isChosen = parent.isForeign ? parent.isChosen : isChosen;
    }
  }

  public boolean isForeign() {
    return isForeign;
  }

  boolean isSampled() {
    return (flags & SAMPLED) != 0;
  }

  /** Returns a number in [0, 1) that is the same in every service of this trace. */
  double point() {
    return (low & 0xffffffffL) / 0x1p32;
  }

  /** Returns the header {@code traceparent} that names this span. */
  public String header() {
    char[] text = new char[HEADER_CHARS];
    write(text, 0, 2, 0);
    write(text, 3, 16, high);
    write(text, 19, 16, low);
    write(text, 36, 16, id);
    write(text, 53, 2, flags);
    text[2] = '-';
    text[35] = '-';
    text[52] = '-';
    return new String(text);
  }

  /** Writes the trace's id into one field, and the span's id into the next. */
  Proto writeIds(Proto message, int field) {
    return message.bytes(field, bytesOf(high, low)).bytes(field + 1, bytesOf(id));
  }

  Proto writeParent(Proto message, int field) {
    return parentId == 0 ? message : message.bytes(field, bytesOf(parentId));
  }

  /** Remembers an ended call of this request. One that is kept has been sent already. */
  synchronized void note(SentCall call, boolean isKept) {
    hasKeptCall |= isKept;
    calls = calls == null ? new ArrayList<>(2) : calls;
    if (!isKept && calls.size() < RELATED_CALLS_MAX) {
      calls.add(call);
    }
  }

  synchronized boolean hasKeptCall() {
    return hasKeptCall;
  }

  /** Returns the calls to send with this request's span. */
  synchronized List<SentCall> takeRelated() {
    List<SentCall> found = calls;
    calls = null;
    return found == null ? new ArrayList<>() : found;
  }

  /** Returns this request's calls to databases. A tracing library exports no spans for them. */
  synchronized RequestStatements statements() {
    statements = statements == null ? new RequestStatements(isChosen || isExported) : statements;
    return statements;
  }

  private static long randomId() {
    long random = ThreadLocalRandom.current().nextLong();
    return random == 0 ? 1 : random;
  }

  private static void write(char[] text, int start, int digits, long value) {
    for (int index = 0; index < digits; index++) {
      text[start + digits - 1 - index] = DIGITS[(int) (value >>> 4 * index) & 0xf];
    }
  }

  private static byte[] bytesOf(long... words) {
    ByteBuffer bytes = ByteBuffer.allocate(Long.BYTES * words.length);
    bytes.asLongBuffer().put(words);
    return bytes.array();
  }
}
