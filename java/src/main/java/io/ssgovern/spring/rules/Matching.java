package io.ssgovern.spring.rules;

import io.ssgovern.spring.json.Json;
import java.math.BigInteger;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Compiles conditions into predicates. Mirrors the SDK's {@code language/matching.py}.
 *
 * <p>A condition that cannot be compiled throws IllegalArgumentException.
 */
public final class Matching {
  private static final int REGEX_INPUT_CHARS_MAX = 1024;
  private static final Pattern RANGE = Pattern.compile("([0-9]{1,18})\\.\\.([0-9]{1,18})");
  private static final Pattern NUMBER = Pattern.compile("[0-9]{1,18}");
  private static final Pattern WILDCARD = Pattern.compile("(?U)\\{\\w+(:path)?}|\\*");
  private static final Pattern REGEX_TOKEN =
      Pattern.compile("(?s)\\\\.|\\[\\^?]?(?:\\\\.|[^]\\\\])*+]|\\(\\?P<\\w+>|\\{(?!\\d+,?\\d*})");
  private static final String OCTET = "(25[0-5]|2[0-4]\\d|1?\\d?\\d)";
  private static final Pattern ADDRESS =
      Pattern.compile("(" + OCTET + "\\.){3}" + OCTET + "|\\p{XDigit}*:[\\p{XDigit}:.]+");

  private Matching() {}

  static Predicate<Facts> match(Json match) {
    List<Predicate<Facts>> tests = new ArrayList<>();
    match
        .get("values")
        .map(value -> value)
        .forEach((key, patterns) -> tests.add(value(key, patterns.list(Json::text))));
    for (List<Predicate<Facts>> choices :
        Arrays.asList(
            match.get("ip").list(Matching::network), match.get("any").list(Matching::match))) {
      if (!choices.isEmpty()) {
        tests.add(anyOf(choices));
      }
    }
    match.get("none").list(Matching::match).forEach(test -> tests.add(test.negate()));
    return allOf(tests);
  }

  /** Returns a reader of the first pattern of rpc or path that a matching request fits, or null. */
  static Function<Facts, String> matchedPattern(Json match) {
    List<Function<Facts, String>> readers = new ArrayList<>();
    for (String key : Arrays.asList("rpc", "path")) {
      for (String pattern : match.get("values").get(key).list(Json::text)) {
        Predicate<Facts> fits = value(key, Collections.singletonList(pattern));
        readers.add(facts -> !pattern.startsWith("!") && fits.test(facts) ? pattern : null);
      }
    }
    for (Json alternative : match.get("any").list(json -> json)) {
      Predicate<Facts> fits = match(alternative);
      Function<Facts, String> inner = matchedPattern(alternative);
      readers.add(facts -> fits.test(facts) ? inner.apply(facts) : null);
    }
    return facts ->
        readers.stream()
            .map(reader -> reader.apply(facts))
            .filter(Objects::nonNull)
            .findFirst()
            .orElse(null);
  }

  /** A path has two spellings. A pattern that fits either of them counts, also if it is negated. */
  private static Predicate<Facts> value(String key, List<String> patterns) {
    Function<Facts, String> read = Facts.reader(key);
    boolean isPath = "path".equals(key);
    return listed(
        patterns,
        pattern -> {
          Predicate<String> fits = present(pattern, isPath);
          Predicate<Facts> test = facts -> fits.test(read.apply(facts));
          return isPath ? test.or(facts -> fits.test(otherPath(facts.message))) : test;
        });
  }

  private static String otherPath(Facts.Message message) {
    return message.path.equals(message.mappedPath()) ? null : message.path;
  }

  static Predicate<Map<String, String>> labels(Json conditions) {
    List<Predicate<Map<String, String>>> tests = new ArrayList<>();
    conditions
        .map(condition -> patterns(condition))
        .forEach((name, test) -> tests.add(labels -> test.test(labels.get(name))));
    return allOf(tests);
  }

  /** The predicate receives null for an absent value. */
  static Predicate<String> patterns(Json patterns) {
    return listed(patterns.list(Json::text), pattern -> present(pattern, false));
  }

  private static <T> Predicate<T> listed(
      List<String> patterns, Function<String, Predicate<T>> compile) {
    List<Predicate<T>> wanted = new ArrayList<>();
    List<Predicate<T>> unwanted = new ArrayList<>();
    for (String pattern : patterns) {
      boolean isNegated = pattern.startsWith("!");
      (isNegated ? unwanted : wanted)
          .add(compile.apply(isNegated ? pattern.substring(1) : pattern));
    }
    Predicate<T> allowed = anyOf(unwanted).negate();
    return wanted.isEmpty() ? allowed : anyOf(wanted).and(allowed);
  }

  private static Predicate<String> present(String pattern, boolean isPath) {
    Predicate<String> test = pattern(pattern, isPath);
    return value -> value != null && test.test(value);
  }

  public static Predicate<String> whole(Pattern pattern) {
    return value -> pattern.matcher(value).matches();
  }

  private static Predicate<String> pattern(String pattern, boolean isPath) {
    Matcher range = RANGE.matcher(pattern);
    if (pattern.startsWith("~")) {
      Predicate<String> fits = whole(regex(pattern.substring(1)));
      return value -> value.codePoints().count() <= REGEX_INPUT_CHARS_MAX && fits.test(value);
    } else if (isPath && WILDCARD.matcher(pattern.replace('*', '/')).find()) {
      return whole(template(pattern));
    } else if (range.matches()) {
      long low = Long.parseLong(range.group(1));
      long high = Long.parseLong(range.group(2));
      return whole(NUMBER)
          .and(value -> low <= Long.parseLong(value) && Long.parseLong(value) <= high);
    } else if (pattern.endsWith("*")) {
      String start = pattern.substring(0, pattern.length() - 1);
      return value -> value.startsWith(start);
    } else if (pattern.startsWith("*")) {
      String end = pattern.substring(1);
      return value -> value.endsWith(end);
    }
    return pattern::equals;
  }

  /** Java spells three things unlike RE2: named groups, a plain brace, and the vertical tab. */
  private static Pattern regex(String expression) {
    Matcher tokens = REGEX_TOKEN.matcher(expression);
    StringBuffer translated = new StringBuffer();
    while (tokens.find()) {
      tokens.appendReplacement(translated, Matcher.quoteReplacement(inJava(tokens.group())));
    }
    return Pattern.compile(tokens.appendTail(translated).toString(), Pattern.UNIX_LINES);
  }

  private static String inJava(String token) {
    switch (token) {
      case "{":
        return "\\{";
      case "\\v":
        return "\\x0b";
      default:
        return token.startsWith("(") ? "(?:" : token;
    }
  }

  private static Pattern template(String template) {
    StringBuilder expression = new StringBuilder();
    int end = 0;
    for (Matcher each = WILDCARD.matcher(template); each.find(); end = each.end()) {
      expression.append(Pattern.quote(template.substring(end, each.start())));
      expression.append("*".equals(each.group()) || each.group(1) != null ? ".*" : "[^/]+");
    }
    return Pattern.compile(expression + Pattern.quote(template.substring(end)), Pattern.DOTALL);
  }

  private static Predicate<Facts> network(Json network) {
    String[] parts = network.text().split("/");
    byte[] base = address(parts[0]);
    int hostBits = parts.length == 1 ? 0 : 8 * base.length - Integer.parseInt(parts[1]);
    BigInteger prefix = new BigInteger(1, base).shiftRight(hostBits);
    return facts -> {
      byte[] address = address(facts.message.ip);
      return address.length == base.length
          && new BigInteger(1, address).shiftRight(hostBits).equals(prefix);
    };
  }

  /** Returns no bytes unless the text is an address; a name is never looked up. */
  private static byte[] address(String text) {
    try {
      boolean isAddress = ADDRESS.matcher(text).matches();
      return isAddress ? InetAddress.getByName(text).getAddress() : new byte[0];
    } catch (UnknownHostException malformed) {
      return new byte[0];
    }
  }

  private static <T> Predicate<T> allOf(List<Predicate<T>> tests) {
    return tests.stream().reduce(Predicate::and).orElse(value -> true);
  }

  private static <T> Predicate<T> anyOf(List<Predicate<T>> tests) {
    return tests.stream().reduce(Predicate::or).orElse(value -> false);
  }
}
