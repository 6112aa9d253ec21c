package io.ssgovern.spring.records;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.ToIntFunction;

/**
 * The telemetry that no collector has acknowledged. Mirrors the SDK's {@code telemetry/outbox.py}.
 *
 * <p>No I/O. Any thread may add to a backlog; all else is for the reporter's thread. Invariants:
 * every item is acknowledged, held, or counted as lost. A report that may have arrived is sent
 * again only to the same collector, which recognises it. Memory is bounded: old intervals are
 * merged into longer ones.
 */
public final class Outbox {
  private static final int INTERVALS_MAX = 90;
  private static final int KINDS_MAX = 12_000;
  private static final int CELLS_MAX = 100_000;
  private static final int CELLS_PER_REPORT = 20_000;
  private static final int IN_DOUBT_MAX = 3;

  private static final class Interval {
    final long timeMs;
    final Map<Kind, Histogram> histograms = new HashMap<>();
    int cells;
    int width = 1;

    Interval(long timeMs) {
      this.timeMs = timeMs;
    }
  }

  private static final class Report {
    final Proto fields = new Proto();
    final Map<String, Long> items = new HashMap<>();
    double sentS;
  }

  /** Apart from the others, so that a flood of errors displaces no sampled trace. */
  final Backlog sampled = new Backlog("spans", 512 << 10);

  final Backlog notable = new Backlog("spans", 512 << 10);

  /** Apart from the other spans of statements, because the collector has no text without them. */
  final Backlog examples = new Backlog("spans", 512 << 10);

  final Backlog statements = new Backlog("spans", 1 << 20);
  final Backlog lines = new Backlog("logs", 1 << 20);
  final Backlog samples = new Backlog("samples", 512 << 10);

  /** Names the settings by which this process marks failures; empty if it marks none. */
  public volatile String marking = "";

  private final List<Backlog> backlogs =
      Arrays.asList(sampled, notable, examples, statements, lines, samples);
  private final byte[] reporter = new byte[16];
  private final List<Interval> intervals = new ArrayList<>();
  private final Map<String, Long> losses = new HashMap<>();
  private final Map<String, Report> inDoubt = new LinkedHashMap<>();
  private long sequence;

  Outbox() {
    ThreadLocalRandom.current().nextBytes(reporter);
  }

  /** Whether it holds items that have never been sent. */
  public boolean hasUnsent() {
    return !intervals.isEmpty()
        || !losses.isEmpty()
        || !backlogs.stream().allMatch(Backlog::isEmpty);
  }

  /** Whether a report should be sent before the interval ends. */
  public boolean isFilling() {
    return backlogs.stream().anyMatch(Backlog::isFilling);
  }

  /** Returns the collectors that have not acknowledged a report. */
  public List<String> inDoubt() {
    return new ArrayList<>(inDoubt.keySet());
  }

  /** Returns a report without its sender. It stays the same until it is acknowledged or dropped. */
  public byte[] reportFor(String collector, double nowS) {
    if (!inDoubt.containsKey(collector)) {
      if (inDoubt.size() >= IN_DOUBT_MAX) {
        abandon(inDoubt().get(0));
      }
      Report report = nextReport();
      report.sentS = nowS;
      inDoubt.put(collector, report);
    }
    return inDoubt.get(collector).fields.toBytes();
  }

  public void acknowledge(String collector) {
    inDoubt.remove(collector);
  }

  /** Drops the report that a collector has not acknowledged, and counts its items as lost. */
  public void abandon(String collector) {
    inDoubt.remove(collector).items.forEach(this::lose);
  }

  /** Drops the reports that were first sent at or before a time. */
  public void abandonOlder(double thanS) {
    inDoubt().stream()
        .filter(collector -> inDoubt.get(collector).sentS <= thanS)
        .forEach(this::abandon);
  }

  void addCalls(long timeMs, Map<Kind, Histogram> histograms) {
    if (histograms.isEmpty()) {
      return;
    }
    Interval added = new Interval(timeMs);
    merge(histograms, added);
    intervals.add(added);
    while (intervals.size() > 1
        && (intervals.size() > INTERVALS_MAX
            || sum(interval -> interval.cells) > CELLS_MAX
            || sum(interval -> interval.histograms.size()) > KINDS_MAX)) {
      int later = 1;
      for (int index = 2; index < intervals.size(); index++) {
        later = widthUpTo(index) < widthUpTo(later) ? index : later;
      }
      intervals.get(later - 1).width = widthUpTo(later);
      merge(intervals.remove(later).histograms, intervals.get(later - 1));
      lose("intervals", 1);
    }
  }

  private int sum(ToIntFunction<Interval> size) {
    return intervals.stream().mapToInt(size).sum();
  }

  private int widthUpTo(int index) {
    return intervals.get(index - 1).width + intervals.get(index).width;
  }

  private void merge(Map<Kind, Histogram> histograms, Interval into) {
    histograms.forEach(
        (kind, added) -> {
          if (into.cells + added.size() > CELLS_MAX
              || into.histograms.size() >= KINDS_MAX && !into.histograms.containsKey(kind)) {
            lose("calls", callsIn(kind, added));
            return;
          }
          Histogram own = into.histograms.computeIfAbsent(kind, any -> new Histogram());
          into.cells -= own.size();
          own.add(added);
          into.cells += own.size();
        });
  }

  /** The other parts count the same calls again. */
  private static long callsIn(Kind kind, Histogram histogram) {
    return kind.part == Kind.Part.SERVED || kind.part == Kind.Part.SENT ? histogram.calls() : 0;
  }

  private void lose(String what, long count) {
    if (count > 0) {
      losses.merge(what, count, Long::sum);
    }
  }

  private Report nextReport() {
    Report report = new Report();
    report.fields.bytes(1, reporter).number(2, ++sequence).text(21, marking);
    for (int cells = 0; !intervals.isEmpty() && cells < CELLS_PER_REPORT; ) {
      Interval interval = intervals.remove(0);
      cells += interval.cells;
      interval.histograms.forEach(
          (kind, histogram) -> {
            Proto calls = histogram.writeTo(kind.encoded().number(1, interval.timeMs));
            report.fields.message(kind.part.field, calls);
            report.items.merge("calls", callsIn(kind, histogram), Long::sum);
          });
    }
    for (Backlog backlog : backlogs) {
      for (byte[] item : backlog.takeItems()) {
        report.fields.fields(item);
        report.items.merge(backlog.what, 1L, Long::sum);
      }
      lose(backlog.what, backlog.takeLost());
    }
    losses.forEach(
        (what, count) -> {
          report.fields.message(13, new Proto().text(1, what).number(2, count));
          report.items.merge(what, count, Long::sum);
        });
    losses.clear();
    return report;
  }
}
