package io.ssgovern.spring.rules;

import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** A request as rules see it. Mirrors the SDK's {@code hooks/facts.py}. */
public final class Facts {
  private static final Pattern PARAMETER = Pattern.compile(";[^/]*");

  public final Message message;
  public final String caller;
  public final Map<String, String> labels;
  public final String lane;

  /** The values that the application has supplied for limits. */
  private Map<String, String> keys = Collections.emptyMap();

  /** The labels are those of the caller. */
  public Facts(Message message, String caller, Map<String, String> labels, String lane) {
    this.message = message;
    this.caller = caller;
    this.labels = labels;
    this.lane = lane;
  }

  /** Returns the same request with the values that the application supplies for limits. */
  public Facts withKeys(Map<String, String> supplied) {
    Facts keyed = new Facts(message, caller, labels, lane);
    keyed.keys = supplied;
    return keyed;
  }

  /** The parts that an HTTP library supplies. The path is decoded, and the query is not. */
  public static final class Message {
    public final String method;
    public final String path;
    final String query;
    public final String ip;
    final Function<String, List<String>> headers;

    /** A Dubbo call or a guarded method, as {@code INTERFACE/METHOD}; otherwise empty. */
    private String rpc = "";

    /** The path as the application's controllers see it, if that differs; otherwise null. */
    private String mappedPath;

    private boolean isBound;

    private Supplier<Map<String, Object>> arguments = Collections::emptyMap;

    /** {@code headers} returns all values of a header, and {@code query} may be null. */
    public Message(
        String method,
        String path,
        String query,
        String ip,
        Function<String, List<String>> headers) {
      this.method = method;
      this.path = path;
      this.query = query;
      this.ip = ip;
      this.headers = headers;
    }

    public static final Message NONE =
        new Message("", "", null, "", name -> Collections.emptyList());

    /** Returns the same call, made by a thread that is bound to a transaction of Seata. */
    public Message inTransaction() {
      Message bound = copy();
      bound.isBound = true;
      return bound;
    }

    /** Returns the same message with a value for {@code rpc}. */
    public Message ofRpc(String name) {
      Message named = copy();
      named.rpc = name;
      return named;
    }

    /**
     * Returns the same request, whose path also fits the patterns of the controller that it
     * reaches. Spring ignores the context path and each {@code ;parameter}, Spring 5 a closing
     * slash, and the Ant matcher repeated slashes.
     */
    public Message mapped(String contextPath) {
      String inner = path.indexOf(';') < 0 ? path : PARAMETER.matcher(path).replaceAll("");
      inner = inner.contains("//") ? inner.replaceAll("/+", "/") : inner;
      inner = inner.startsWith(contextPath) ? inner.substring(contextPath.length()) : inner;
      inner =
          inner.length() > 1 && inner.endsWith("/")
              ? inner.substring(0, inner.length() - 1)
              : inner;
      if (inner.equals(path)) {
        return this;
      }
      Message mapped = copy();
      mapped.mappedPath = inner;
      return mapped;
    }

    /** Returns the same call with the arguments of its method, by name and by position. */
    public Message withArguments(Supplier<Map<String, Object>> given) {
      Message called = copy();
      called.arguments = given;
      return called;
    }

    public Map<String, Object> arguments() {
      return arguments.get();
    }

    public String rpc() {
      return rpc;
    }

    public String mappedPath() {
      return mappedPath == null ? path : mappedPath;
    }

    private Message copy() {
      Message copy = new Message(method, path, query, ip, headers);
      copy.rpc = rpc;
      copy.mappedPath = mappedPath;
      copy.isBound = isBound;
      copy.arguments = arguments;
      return copy;
    }

    public boolean isInTransaction() {
      return isBound || header("tx_xid") != null || header("tx-xid") != null;
    }

    /** Returns all values of a header as one, or null. */
    public String header(String name) {
      List<String> values = headers.apply(name);
      return values.isEmpty()
          ? null
          : utf8(String.join("cookie".equals(name) ? "; " : ",", values));
    }

    /** Returns the first query parameter with a name, or null. */
    public String parameter(String name) {
      for (String pair : query == null ? new String[0] : query.replace('+', ' ').split("&")) {
        String[] parts = pair.split("=", 2);
        if (unquote(parts[0]).equals(name)) {
          return parts.length == 1 ? "" : unquote(parts[1]);
        }
      }
      return null;
    }

    /** Returns the cookie with a name, or null. */
    public String cookie(String name) {
      String header = header("cookie");
      for (String pair : header == null ? new String[0] : header.split(";")) {
        String[] parts = pair.split("=", 2);
        if (parts[0].trim().equals(name)) {
          String value = parts.length == 1 ? "" : parts[1].trim();
          value = value.startsWith("\"") ? value.substring(1) : value;
          return value.endsWith("\"") ? value.substring(0, value.length() - 1) : value;
        }
      }
      return null;
    }
  }

  /** Returns the reader of a key such as {@code header:x-user}; null stands for no value. */
  static Function<Facts, String> reader(String key) {
    String name = key.substring(key.indexOf(':') + 1);
    switch (key.split(":")[0]) {
      case "header":
        return facts -> facts.message.header(name);
      case "query":
        return facts -> facts.message.parameter(name);
      case "cookie":
        return facts -> facts.message.cookie(name);
      case "key":
        return facts -> facts.keys.get(name);
      case "label":
        return facts -> facts.labels.get(name);
      case "method":
        return facts -> present(facts.message.method);
      case "path":
        return facts -> present(facts.message.mappedPath());
      case "ip":
        return facts -> present(facts.message.ip);
      case "caller":
        return facts -> present(facts.caller);
      case "lane":
        return facts -> present(facts.lane);
      case "rpc":
        return facts -> present(facts.message.rpc);
      case "":
        return facts -> null;
      default:
        throw new IllegalArgumentException("the key " + key + " needs a newer starter");
    }
  }

  public static String present(String value) {
    return value == null || value.isEmpty() ? null : value;
  }

  /** Servers decode headers as Latin-1, but rules are written in UTF-8. */
  private static String utf8(String header) {
    int highest = 0;
    for (int index = 0; index < header.length(); index++) {
      highest = Math.max(highest, header.charAt(index));
    }
    if (highest < 0x80 || highest > 0xff) {
      return header;
    }
    byte[] bytes = header.getBytes(StandardCharsets.ISO_8859_1);
    String decoded = new String(bytes, StandardCharsets.UTF_8);
    return decoded.indexOf(0xfffd) < 0 ? decoded : header;
  }

  /** Decodes percent escapes, and leaves malformed ones as they are. */
  public static String unquote(String text) {
    if (text.indexOf('%') < 0) {
      return text;
    }
    byte[] in = text.getBytes(StandardCharsets.UTF_8);
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    for (int i = 0; i < in.length; i++) {
      boolean isEscape = in[i] == '%' && i + 2 < in.length;
      if (isEscape && Character.digit(in[i + 1], 16) >= 0 && Character.digit(in[i + 2], 16) >= 0) {
        out.write(Character.digit(in[++i], 16) << 4 | Character.digit(in[++i], 16));
      } else {
        out.write(in[i]);
      }
    }
    return new String(out.toByteArray(), StandardCharsets.UTF_8);
  }

  /** Percent-encodes everything but letters, digits, {@code _.-~} and the safe characters. */
  public static String quote(String text, String safe) {
    StringBuilder quoted = new StringBuilder();
    for (byte octet : text.getBytes(StandardCharsets.UTF_8)) {
      boolean isPlain = Character.isLetterOrDigit(octet) || "_.-~".indexOf(octet) >= 0;
      if (isPlain || safe.indexOf(octet) >= 0) {
        quoted.append((char) octet);
      } else {
        quoted.append(String.format("%%%02X", octet));
      }
    }
    return quoted.toString();
  }
}
