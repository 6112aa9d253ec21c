package io.ssgovern.spring.records;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.zip.CRC32;

/**
 * A statement without its values. Mirrors the SDK's {@code telemetry/sql_text.py}.
 *
 * <p>{@link SqlScanner} removes the values, and this class shortens and names what is left.
 */
final class SqlText {
  private static final int CHARS_MAX = 2_000;
  private static final int TABLE_CHARS_MAX = 64;
  private static final List<String> WITH_TEXT =
      Arrays.asList("SELECT INSERT UPDATE DELETE WITH MERGE REPLACE UPSERT CALL".split(" "));

  /** These may hold values without quotes, as CREATE USER does, or names that never repeat. */
  private static final List<String> WITHOUT_TEXT =
      Arrays.asList(
          ("ALTER ANALYZE BEGIN COMMIT COPY CREATE DECLARE DO DROP EXEC EXECUTE EXPLAIN GRANT LOAD"
                  + " LOCK PRAGMA REFRESH RELEASE REVOKE ROLLBACK SAVEPOINT SET SHOW START TRUNCATE"
                  + " USE VACUUM XA")
              .split(" "));

  private static final Pattern LIST =
      Pattern.compile("(?i)\\?(?:::\\w+)?(?: ?, ?(?:-?\\?(?:::\\w+)?|null\\b|default\\b))++");
  private static final Pattern ROWS =
      Pattern.compile("(\\((?:[^()]++|\\([^()]*+\\))*+\\))(?: ?, ?\\1)++");
  private static final Pattern OPERATION = Pattern.compile("[ ({?=]*+([A-Za-z]*+)");
  private static final Pattern TABLE =
      Pattern.compile("(?iU)\\b(?:from|into|update|call) ([\\w$.`\"\\[\\]]++)");

  final String text;

  /** The name under which its calls are counted, such as {@code SELECT orders #1a2b3c4d}. */
  final String route;

  SqlText(String text, String route) {
    this.text = text;
    this.route = route;
  }

  /** Takes the result of {@link SqlScanner#withoutValues}. */
  static SqlText of(String scanned) {
    Matcher first = OPERATION.matcher(scanned);
    String operation = first.lookingAt() ? first.group(1).toUpperCase(Locale.ROOT) : "";
    if (!WITH_TEXT.contains(operation)) {
      operation = WITHOUT_TEXT.contains(operation) ? operation : "OTHER";
      return new SqlText(operation, operation);
    }
    String text = ROWS.matcher(LIST.matcher(scanned).replaceAll("?")).replaceAll("$1");
    Matcher named = TABLE.matcher(text);
    String table = named.find() ? named.group(1).replaceAll("[`\"\\[\\]]", "") : "";
    CRC32 checksum = new CRC32();
    checksum.update(text.getBytes(StandardCharsets.UTF_8));
    String summary = (operation + " " + Kind.cut(table, TABLE_CHARS_MAX)).trim();
    return new SqlText(shortened(text), String.format("%s #%08x", summary, checksum.getValue()));
  }

  /** Cuts the middle of a long statement, because its end has the conditions. */
  private static String shortened(String text) {
    int half = CHARS_MAX / 2;
    return text.length() <= CHARS_MAX
        ? text
        : text.substring(0, half) + " ... " + text.substring(text.length() - half);
  }
}
