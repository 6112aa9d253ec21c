package io.ssgovern.spring.records;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Remembers what is recorded of recent statements. Safe for any thread, and bounded.
 *
 * <p>A statement with literals is new each time, but its scanned form is not. So the statements
 * themselves only share a few slots, and do not displace the scanned forms.
 */
final class SqlCache {
  private static final int SLOTS = 1 << 10;
  private static final int SLOT_CHARS_MAX = 8 << 10;
  private static final int SCANNED_CHARS_MAX = 2 << 20;

  private static final class Slot {
    final String database;
    final String sql;
    final SqlText text;

    Slot(String database, String sql, SqlText text) {
      this.database = database;
      this.sql = sql;
      this.text = text;
    }
  }

  /** Needs no lock, because a slot is immutable and a stale one is only a miss. */
  private final Slot[] slots = new Slot[SLOTS];

  private final Map<String, SqlText> byScanned = new ConcurrentHashMap<>();
  private final AtomicInteger scannedChars = new AtomicInteger();

  SqlText of(String database, String sql) {
    if (sql.length() > SLOT_CHARS_MAX) {
      return scan(database, sql);
    }
    int index = (sql.hashCode() ^ database.hashCode()) & (SLOTS - 1);
    Slot slot = slots[index];
    if (slot == null || !slot.sql.equals(sql) || !slot.database.equals(database)) {
      slot = new Slot(database, sql, scan(database, sql));
      slots[index] = slot;
    }
    return slot.text;
  }

  private SqlText scan(String database, String sql) {
    String scanned = SqlScanner.withoutValues(sql, Statements.systemOf(database));
    SqlText text = byScanned.get(scanned);
    if (text == null) {
      text = SqlText.of(scanned);
      if (scannedChars.addAndGet(scanned.length() + 200) > SCANNED_CHARS_MAX) {
        scannedChars.set(0);
        byScanned.clear();
      }
      byScanned.put(scanned, text);
    }
    return text;
  }
}
