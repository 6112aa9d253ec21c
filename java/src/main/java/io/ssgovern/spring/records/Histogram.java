package io.ssgovern.spring.records;

import java.util.Arrays;
import java.util.stream.IntStream;

/** The durations of some calls. Cell b counts those from 2^(b/16) to 2^((b+1)/16) seconds. */
final class Histogram {
  private static final double CELLS_PER_DOUBLING = 16;
  private static final double SHORTEST_S = 1e-6;
  private static final double CELLS_PER_LOG = CELLS_PER_DOUBLING / Math.log(2);

  /** The cells that have calls, in ascending order, and the calls of each. */
  private int[] cells = new int[8];

  private long[] counts = new long[8];
  private int size;

  static int cellOf(double durationS) {
    return (int) Math.floor(Math.log(Math.max(durationS, SHORTEST_S)) * CELLS_PER_LOG);
  }

  /** Returns the number of cells that have calls. */
  int size() {
    return size;
  }

  void add(int cell, long calls) {
    int index = Arrays.binarySearch(cells, 0, size, cell);
    if (index < 0) {
      index = -index - 1;
      if (size == cells.length) {
        cells = Arrays.copyOf(cells, 2 * size);
        counts = Arrays.copyOf(counts, 2 * size);
      }
      System.arraycopy(cells, index, cells, index + 1, size - index);
      System.arraycopy(counts, index, counts, index + 1, size++ - index);
      cells[index] = cell;
      counts[index] = 0;
    }
    counts[index] += calls;
  }

  void add(Histogram other) {
    IntStream.range(0, other.size).forEach(index -> add(other.cells[index], other.counts[index]));
  }

  long calls() {
    return Arrays.stream(counts, 0, size).sum();
  }

  double totalS() {
    return IntStream.range(0, size)
        .mapToDouble(index -> middleS(cells[index]) * counts[index])
        .sum();
  }

  /** Returns infinity if there is no call. */
  double quantileS(double share) {
    double left = share * calls();
    for (int index = 0; index < size; index++) {
      left -= counts[index];
      if (left <= 0) {
        return middleS(cells[index]);
      }
    }
    return Double.POSITIVE_INFINITY;
  }

  /** Completes a {@code ReportedCalls}. */
  Proto writeTo(Proto calls) {
    Proto packedCells = new Proto();
    Proto packedCounts = new Proto();
    for (int index = 0; index < size; index++) {
      packedCells.varint(cells[index] << 1 ^ cells[index] >> 31);
      packedCounts.varint(counts[index]);
    }
    return calls.message(9, packedCells).message(10, packedCounts);
  }

  private static double middleS(int cell) {
    return Math.pow(2, (cell + 0.5) / CELLS_PER_DOUBLING);
  }
}
