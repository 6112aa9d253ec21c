package io.ssgovern.spring.json;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.stream.Collectors;

/** A JSON value. Applications differ in their JSON library, so the starter relies on none. */
public final class Json {
  public final Object value;

  public Json(Object value) {
    this.value = value;
  }

  private static final int DEPTH_MAX = 200;

  /** Throws IllegalArgumentException if the text is no JSON. */
  public static Json parse(String text) {
    try {
      return new Parser(text).value(0);
    } catch (IndexOutOfBoundsException | NumberFormatException e) {
      throw new IllegalArgumentException("malformed JSON", e);
    }
  }

  /** Returns a map of names and values, which alternate. */
  public static Map<String, Object> object(Object... members) {
    Map<String, Object> map = new LinkedHashMap<>();
    for (int index = 0; index < members.length; index += 2) {
      map.put((String) members[index], members[index + 1]);
    }
    return map;
  }

  /** Encodes parsed values, maps, collections, strings, numbers and booleans. */
  public static String write(Object value) {
    if (value instanceof Json) {
      return write(((Json) value).value);
    } else if (value instanceof Map) {
      return ((Map<?, ?>) value)
          .entrySet().stream()
              .map(each -> write(each.getKey()) + ":" + write(each.getValue()))
              .collect(Collectors.joining(",", "{", "}"));
    } else if (value instanceof Collection) {
      return ((Collection<?>) value)
          .stream().map(Json::write).collect(Collectors.joining(",", "[", "]"));
    } else if (value instanceof String) {
      StringBuilder quoted = new StringBuilder("\"");
      for (char each : ((String) value).toCharArray()) {
        boolean isPlain = each >= ' ' && each != '"' && each != '\\';
        quoted.append(isPlain ? each : String.format("\\u%04x", (int) each));
      }
      return quoted.append('"').toString();
    }
    boolean isWhole = value instanceof Double && (Double) value == ((Double) value).longValue();
    return isWhole ? Long.toString(((Double) value).longValue()) : String.valueOf(value);
  }

  public Json get(String name) {
    Object found = value instanceof Map ? ((Map<?, ?>) value).get(name) : null;
    return found == null ? new Json(null) : (Json) found;
  }

  public boolean isNull() {
    return value == null;
  }

  public String text() {
    return value == null ? "" : (String) value;
  }

  public String text(String name) {
    return get(name).text();
  }

  public double number(String name) {
    return (Double) get(name).value;
  }

  /** Returns a member that may be null or absent. */
  public double number(String name, double otherwise) {
    return get(name).isNull() ? otherwise : number(name);
  }

  public boolean flag(String name) {
    return Boolean.TRUE.equals(get(name).value);
  }

  /** Converts the elements of an array. Any other value has none. */
  public <T> List<T> list(Function<Json, T> read) {
    return value instanceof List
        ? ((List<?>) value).stream().map(Json.class::cast).map(read).collect(Collectors.toList())
        : Collections.emptyList();
  }

  /** Converts the members of an object. Any other value has none. */
  public <T> Map<String, T> map(Function<Json, T> read) {
    Map<String, T> found = new LinkedHashMap<>();
    if (value instanceof Map) {
      ((Map<?, ?>) value)
          .forEach((name, each) -> found.put((String) name, read.apply((Json) each)));
    }
    return found;
  }

  private static final class Parser {
    private final String text;
    private int at;

    Parser(String text) {
      this.text = text;
    }

    Json value(int depth) {
      if (depth > DEPTH_MAX) {
        throw new IllegalArgumentException("JSON is nested too deeply");
      } else if (skip("{")) {
        Map<String, Json> map = new LinkedHashMap<>();
        for (; !skip("}"); skip(",")) {
          String name = String.valueOf(value(depth + 1).value);
          skip(":");
          map.put(name, value(depth + 1));
        }
        return new Json(map);
      } else if (skip("[")) {
        List<Json> list = new ArrayList<>();
        for (; !skip("]"); skip(",")) {
          list.add(value(depth + 1));
        }
        return new Json(list);
      } else if (skip("\"")) {
        return new Json(string());
      }
      int start = at;
      while (",]} \t\r\n".indexOf(text.charAt(at)) < 0) {
        at++;
      }
      String word = text.substring(start, at);
      if ("true".equals(word) || "false".equals(word)) {
        return new Json(Boolean.valueOf(word));
      }
      return new Json("null".equals(word) ? null : Double.valueOf(word));
    }

    private String string() {
      StringBuilder found = new StringBuilder();
      for (char each = text.charAt(at++); each != '"'; each = text.charAt(at++)) {
        if (each != '\\') {
          found.append(each);
        } else if (text.charAt(at++) == 'u') {
          found.append((char) Integer.parseInt(text.substring(at, at += 4), 16));
        } else {
          found.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at - 1))));
        }
      }
      return found.toString();
    }

    private boolean skip(String token) {
      while (text.charAt(at) <= ' ') {
        at++;
      }
      boolean isThere = text.startsWith(token, at);
      at += isThere ? 1 : 0;
      return isThere;
    }
  }
}
