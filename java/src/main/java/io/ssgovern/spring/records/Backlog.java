package io.ssgovern.spring.records;

import java.util.ArrayDeque;
import java.util.Deque;

/**
 * Encoded items that wait for a report. Beyond its size, the oldest are dropped and counted.
 *
 * <p>Safe for any thread. Its lock is never held during I/O.
 */
final class Backlog {
  /** The name under which the collector counts the lost items. */
  final String what;

  private final int bytesMax;
  private Deque<byte[]> items = new ArrayDeque<>();
  private int bytes;
  private long lost;

  Backlog(String what, int bytesMax) {
    this.what = what;
    this.bytesMax = bytesMax;
  }

  /** Adds a field of {@code TelemetryReport}. */
  void add(int field, Proto item) {
    byte[] encoded = new Proto().message(field, item).toBytes();
    synchronized (this) {
      items.add(encoded);
      for (bytes += encoded.length; bytes > bytesMax; lost++) {
        bytes -= items.remove().length;
      }
    }
  }

  /** Counts the next item as lost if some are already, so that a flood is not encoded in vain. */
  synchronized boolean admits() {
    lost += lost > 0 ? 1 : 0;
    return lost == 0;
  }

  synchronized boolean isEmpty() {
    return items.isEmpty() && lost == 0;
  }

  synchronized boolean isFilling() {
    return 2 * bytes > bytesMax;
  }

  synchronized Deque<byte[]> takeItems() {
    Deque<byte[]> taken = items;
    items = new ArrayDeque<>();
    bytes = 0;
    return taken;
  }

  synchronized long takeLost() {
    long taken = lost;
    lost = 0;
    return taken;
  }
}
