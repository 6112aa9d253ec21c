package io.ssgovern.spring.records;

import java.util.Arrays;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Replaces the literals and placeholders of a statement by {@code ?}, and drops its comments.
 *
 * <p>The SDK's {@code telemetry/sql_text.py} does the same, and {@code
 * tests/vectors/statements.json} tests both. Invariant: where a server's settings decide how a text
 * is read, or its quotes do not pair, the rest is dropped.
 */
final class SqlScanner {
  private static final int READ_CHARS_MAX = 16 << 10;
  private static final String CUT = "...";
  private static final int BEFORE_CHARS = 20;

  /** In these systems, double quotes enclose a name, and # begins no comment. */
  private static final List<String> STANDARD =
      Arrays.asList("postgresql", "oracle", "mssql", "db2", "h2", "hsqldb", "derby");

  /** A comment that some servers read as an operator, followed by a literal. */
  private static final Pattern MAY_BE_OPERATOR =
      Pattern.compile("(?:--\\S|//|#)[^'\"]*+['\"]|--['\"]");

  private static final Pattern PERCENT = Pattern.compile("%(?:\\([^()'\"]*+\\))?s\\b");
  private static final Pattern DOLLARS = Pattern.compile("(?U)\\$\\w*+\\$");
  private static final Pattern BRACKETS = Pattern.compile("\\[(?:[^\\]]++|\\]\\])*+\\]");
  private static final Pattern BEFORE_NAME =
      Pattern.compile("(?i)(?:\\.|\\b(?:(?<!distinct )from|join|into|update) )\\z");
  private static final Pattern BEFORE_ORACLE_QUOTE = Pattern.compile("(?i)\\bn?q\\z");
  private static final Pattern BEFORE_ESCAPE = Pattern.compile("(?i)\\bescape ?\\z");

  private final String sql;
  private final boolean isWhole;
  private final boolean isStandard;
  private final boolean isSqlite;
  private final boolean hasBrackets;
  private final StringBuilder out;
  private int beforeQuotes = -1;

  private SqlScanner(String whole, String system) {
    sql = Kind.cut(whole, READ_CHARS_MAX);
    isWhole = sql.length() == whole.length();
    isStandard = STANDARD.contains(system);
    isSqlite = "sqlite".equals(system);
    hasBrackets = isSqlite || "mssql".equals(system);
    out = new StringBuilder(sql.length());
  }

  /** Takes a system such as {@code mysql}. */
  static String withoutValues(String sql, String system) {
    SqlScanner scanner = new SqlScanner(sql, system);
    int at = 0;
    while (at >= 0 && at < scanner.sql.length()) {
      at = scanner.token(at);
    }
    if (at >= 0 && !scanner.isWhole) {
      scanner.space(0);
      scanner.stop();
    }
    return scanner.out.toString().trim();
  }

  /** Reads one token. Like the methods below, returns where the next begins, or -1 to stop. */
  private int token(int at) {
    char first = sql.charAt(at);
    char second = charAt(at + 1);
    if (isWordPart(first) || first == '$') {
      return word(at);
    } else if (Character.isWhitespace(first) || Character.isSpaceChar(first)) {
      return space(at + 1);
    } else if (first == second && (first == '-' || first == '/') || first == '#' && !isStandard) {
      int end = sql.indexOf('\n', at);
      String line = end < 0 ? sql.substring(at) : sql.substring(at, end);
      return MAY_BE_OPERATOR.matcher(line).lookingAt() ? stop() : space(at + line.length());
    } else if (first == '/' && second == '*') {
      // Only some servers nest comments.
      int end = sql.indexOf("*/", at + 2);
      return end < 0 || sql.lastIndexOf("/*", end - 1) >= at + 2 ? stop() : space(end + 2);
    } else if (first == '`' || first == '"' && isStandard && sql.indexOf('"', at + 1) > 0) {
      int end = sql.indexOf(first, at + 1);
      return end < 0 ? stop() : copy(at, end + 1);
    } else if (first == '\'' || first == '"') {
      return quoted(at);
    } else if (first == '[' && hasBrackets) {
      return copy(at, Math.max(at + 1, endOf(BRACKETS, at)));
    } else if (first == '%' && endOf(PERCENT, at) > 0) {
      return value(endOf(PERCENT, at));
    } else if (first == ':' && isWordPart(second) && startsPlaceholder(at)) {
      return value(endOfWord(at + 1, '_'));
    } else if (first == ';') {
      space(at);
      return sql.substring(at + 1).trim().isEmpty() ? -1 : stop();
    }
    return copy(at, at + 1);
  }

  private int word(int at) {
    boolean isDollar = sql.charAt(at) == '$';
    if (Character.isDigit(charAt(isDollar ? at + 1 : at))) {
      return value(endOfWord(at + 1, '.'));
    }
    int tagEnd = isDollar ? endOf(DOLLARS, at) : -1;
    if (tagEnd > 0) {
      noteQuote();
      int closing = sql.indexOf(sql.substring(at, tagEnd), tagEnd);
      return closing < 0 ? unpaired() : literal(closing + tagEnd - at);
    }
    int end = endOfWord(at + 1, '$');
    boolean isBoolean =
        end - at == 4 && sql.regionMatches(true, at, "true", 0, 4)
            || end - at == 5 && sql.regionMatches(true, at, "false", 0, 5);
    return isBoolean ? value(end) : copy(at, end);
  }

  private int quoted(int at) {
    noteQuote();
    char quote = sql.charAt(at);
    if (Character.toLowerCase(charAt(at - 1)) == 'q' && follows(BEFORE_ORACLE_QUOTE)) {
      return stop();
    } else if (sql.startsWith("'\\'", at) && charAt(at + 3) != '\'' && follows(BEFORE_ESCAPE)) {
      return literal(at + 3);
    }
    for (int index = at + 1; index < sql.length(); index++) {
      char found = sql.charAt(index);
      if (found == '\\' && (charAt(index + 1) == quote || index + 1 == sql.length())) {
        // Whether a backslash escapes a quote depends on the server's settings.
        return stop();
      } else if (found == '\\' || found == quote && charAt(index + 1) == quote) {
        index++;
      } else if (found == quote) {
        // SQLite reads a quoted word as a value if no column has that name.
        boolean isName =
            isSqlite && quote == '"' && (charAt(index + 1) == '.' || follows(BEFORE_NAME));
        return isName && !isWordPart(charAt(index + 1)) ? copy(at, index + 1) : literal(index + 1);
      }
    }
    return unpaired();
  }

  private void noteQuote() {
    beforeQuotes = beforeQuotes < 0 ? out.length() : beforeQuotes;
  }

  /** With an unpaired quote, any earlier text may be the inside of a literal. */
  private int unpaired() {
    if (isWhole) {
      out.setLength(beforeQuotes);
    }
    return stop();
  }

  private int literal(int end) {
    return Character.isLetterOrDigit(charAt(end)) ? stop() : value(end);
  }

  private int value(int end) {
    out.append('?');
    return end;
  }

  private int copy(int start, int end) {
    out.append(sql, start, end);
    return end;
  }

  private int space(int end) {
    if (out.length() > 0 && out.charAt(out.length() - 1) != ' ') {
      out.append(' ');
    }
    return end;
  }

  private int stop() {
    out.append(CUT);
    return -1;
  }

  private boolean follows(Pattern pattern) {
    return pattern.matcher(out.substring(Math.max(0, out.length() - BEFORE_CHARS))).find();
  }

  private boolean startsPlaceholder(int at) {
    char before = charAt(at - 1);
    return !isWordPart(before) && before != '$' && before != ':';
  }

  private int endOf(Pattern pattern, int at) {
    Matcher matcher = pattern.matcher(sql).region(at, sql.length());
    return matcher.lookingAt() ? matcher.end() : -1;
  }

  private int endOfWord(int from, char also) {
    int end = from;
    while (end < sql.length() && (isWordPart(sql.charAt(end)) || sql.charAt(end) == also)) {
      end++;
    }
    return end;
  }

  private char charAt(int index) {
    return index >= 0 && index < sql.length() ? sql.charAt(index) : ' ';
  }

  private static boolean isWordPart(char character) {
    return Character.isLetterOrDigit(character) || character == '_';
  }
}
