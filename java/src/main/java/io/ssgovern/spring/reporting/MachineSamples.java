package io.ssgovern.spring.reporting;

import io.ssgovern.spring.records.Samples;
import java.io.File;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.StringUtils;

/**
 * The samples of the machine, and of this process's container. Mirrors the SDK's {@code
 * telemetry/machine.py}.
 *
 * <p>They come from Linux's {@code /proc} and {@code /sys}. If a file is missing or has an unknown
 * format, only its samples are left out. A rate covers the time since the previous reading.
 */
final class MachineSamples {
  private static final int SECTOR_BYTES = 512;
  private static final int MOUNTS_MAX = 8;

  /** Version 1 of cgroups writes "no limit" as a number near 2^63. */
  private static final double NO_LIMIT_BYTES = 0x1p60;

  /** The traffic of these devices stays in the machine, or passes a real device too. */
  private static final String VIRTUAL_DISKS = "(loop|ram|zram|dm-|md).*";

  private static final String VIRTUAL_LINKS =
      "(lo|veth|docker|br-|cni|cali|flannel|lxc|virbr|bond).*";
  private static final Pattern UP_TO_CONTAINER_ID = Pattern.compile(".*[0-9a-f]{64}[^/]*");

  /** A unit of systemd, or a cgroup outside the visible tree. */
  private static final Pattern NO_CONTAINER =
      Pattern.compile("([.]service|/user[.]slice|/init[.]scope|/[.][.])(/|$)");

  private interface Part {
    void read() throws IOException;
  }

  private final Path root;
  private final Map<String, double[]> before = new HashMap<>();
  private Samples samples;
  private double nowS;

  MachineSamples(Path root) {
    this.root = root;
  }

  void addTo(Samples into, double timeS) {
    samples = into;
    nowS = timeS;
    List<Part> parts = new ArrayList<>();
    parts.addAll(Arrays.asList(this::load, this::processor, this::memory, this::fileSystems));
    parts.addAll(Arrays.asList(this::disks, this::network, this::containerProcessor));
    parts.addAll(Arrays.asList(this::containerMemory, this::residentMemory, this::pressure));
    for (Part part : parts) {
      try {
        part.read();
      } catch (IOException | IndexOutOfBoundsException | NumberFormatException e) {
        LogFactory.getLog(MachineSamples.class).trace("leaving out some samples: " + e);
      }
    }
  }

  private void load() {
    double average = ManagementFactory.getOperatingSystemMXBean().getSystemLoadAverage();
    samples.add("system.cpu.load_average.1m", average < 0 ? Double.NaN : average);
  }

  private void processor() throws IOException {
    List<String[]> rows = rows("proc/stat");
    samples.add(
        "system.cpu.logical.count", rows.stream().filter(row -> row[0].matches("cpu\\d+")).count());
    // The later fields hold guest time, which the first eight include.
    double all = Arrays.stream(rows.get(0), 1, 9).mapToDouble(Double::parseDouble).sum();
    double idle = Double.parseDouble(rows.get(0)[4]) + Double.parseDouble(rows.get(0)[5]);
    growth("system.cpu.utilization", all - idle, all);
  }

  private void memory() throws IOException {
    double size = 1024 * entry("proc/meminfo", "MemTotal");
    filling("system.memory", size - 1024 * entry("proc/meminfo", "MemAvailable"), size);
  }

  private void residentMemory() throws IOException {
    samples.add("process.memory.usage", 1024 * entry("proc/self/status", "VmRSS"));
  }

  private void fileSystems() throws IOException {
    Map<String, String> places = new HashMap<>();
    if (!has("proc/mounts")) {
      places.put("", new File("").getAbsoluteFile().toPath().getRoot().toString());
    }
    for (String line : has("proc/mounts") ? text("proc/mounts").split("\n") : new String[0]) {
      String[] fields = line.split(" ");
      String place = fields[1].replace("\\040", " ");
      // A network file system may block for minutes.
      boolean isLocal = "/".equals(place) || fields[0].startsWith("/dev/");
      if (isLocal && fields[3].startsWith("rw") && new File(root.toFile(), place).isDirectory()) {
        places.putIfAbsent(fields[0], place);
      }
    }
    places.values().stream()
        .distinct()
        .sorted(Comparator.comparing(String::length).thenComparing(path -> path))
        .limit(MOUNTS_MAX)
        .forEach(
            place -> {
              File mount = has("proc/mounts") ? new File(root.toFile(), place) : new File(place);
              double used = mount.getTotalSpace() - mount.getFreeSpace();
              filling(
                  "system.filesystem", used, used + mount.getUsableSpace(), "mountpoint", place);
            });
  }

  private void disks() throws IOException {
    List<String[]> rows = rows("proc/diskstats");
    rows.removeIf(row -> row[2].matches(VIRTUAL_DISKS) || !has("sys/block/" + row[2]));
    growth("system.disk.io", SECTOR_BYTES * sum(rows, 5), nowS, "direction", "read");
    growth("system.disk.io", SECTOR_BYTES * sum(rows, 9), nowS, "direction", "write");
  }

  private void network() throws IOException {
    List<String[]> rows = rows("proc/net/dev");
    rows.subList(0, 2).clear();
    rows.removeIf(row -> row[0].matches(VIRTUAL_LINKS));
    growth("system.network.io", sum(rows, 1), nowS, "direction", "receive");
    growth("system.network.io", sum(rows, 9), nowS, "direction", "transmit");
  }

  private void pressure() throws IOException {
    String folder = cgroup("");
    for (String resource : new String[] {"cpu", "memory", "io"}) {
      stalls("system.pressure", "proc/pressure/" + resource, resource);
      if (has(folder + "/cpu.max")) {
        stalls("container.pressure", folder + "/" + resource + ".pressure", resource);
      }
    }
  }

  private void stalls(String name, String file, String resource) throws IOException {
    String stalledUs = text(file).split("\n")[0].replaceFirst(".*total=", "");
    growth(name, Double.parseDouble(stalledUs) / 1e6, nowS, "resource", resource);
  }

  private void containerProcessor() throws IOException {
    boolean isV2 = has(cgroup("") + "/cpu.max");
    String folder = cgroup(isV2 ? "" : "cpu");
    String limit =
        isV2
            ? text(folder + "/cpu.max")
            : text(folder + "/cpu.cfs_quota_us") + " " + text(folder + "/cpu.cfs_period_us");
    if (limit.startsWith("max") || limit.startsWith("-1")) {
      return;
    }
    double cores =
        Double.parseDouble(limit.split(" ")[0]) / Double.parseDouble(limit.split(" ")[1]);
    String stat = folder + "/cpu.stat";
    double usedS =
        isV2
            ? entry(stat, "usage_usec") / 1e6
            : Double.parseDouble(text(cgroup("cpuacct") + "/cpuacct.usage")) / 1e9;
    samples.add("container.cpu.limit", cores);
    samples.add("container.cpu.utilization", growth("container.cpu.usage", usedS, nowS) / cores);
    growth("container.cpu.throttled", entry(stat, "nr_throttled"), entry(stat, "nr_periods"));
  }

  private void containerMemory() throws IOException {
    boolean isV2 = has(cgroup("") + "/memory.max");
    String prefix = cgroup(isV2 ? "" : "memory") + "/memory.";
    String size = text(prefix + (isV2 ? "max" : "limit_in_bytes"));
    if (!"max".equals(size) && Double.parseDouble(size) < NO_LIMIT_BYTES) {
      double used = Double.parseDouble(text(prefix + (isV2 ? "current" : "usage_in_bytes")));
      // The kernel frees this cache before it kills a process for lack of memory.
      used -= entry(prefix + "stat", isV2 ? "inactive_file" : "total_inactive_file");
      filling("container.memory", Math.max(0, used), Double.parseDouble(size));
    }
  }

  /**
   * Returns the folder of this container's cgroup, in version 2 or for a controller of version 1.
   * Most containers see it as the top folder, but privileged ones see the host's whole tree.
   */
  private String cgroup(String controller) throws IOException {
    String top = "sys/fs/cgroup/" + controller;
    for (String line :
        has("proc/self/cgroup") ? text("proc/self/cgroup").split("\n") : new String[0]) {
      String[] fields = line.split(":", 3);
      if (Arrays.asList(fields[1].split(",")).contains(controller)) {
        Matcher own = UP_TO_CONTAINER_ID.matcher(fields[2]);
        String path = NO_CONTAINER.matcher(fields[2]).find() ? "" : fields[2];
        String folder = top + (own.lookingAt() ? own.group() : path);
        return has(folder) ? folder : top;
      }
    }
    return top;
  }

  private void filling(String name, double used, double size, String... labels) {
    samples.add(name + ".utilization", used / size, labels);
    samples.add(name + ".usage", used, labels);
    samples.add(name + ".limit", size, labels);
  }

  /** Adds and returns the growth of one running total divided by that of another; NaN at first. */
  private double growth(String name, double total, double per, String... labels) {
    double[] last = before.put(name + Arrays.asList(labels), new double[] {total, per});
    boolean isKnown = last != null && per > last[1] && total >= last[0];
    double rate = isKnown ? (total - last[0]) / (per - last[1]) : Double.NaN;
    samples.add(name, rate, labels);
    return rate;
  }

  private static double sum(List<String[]> rows, int column) {
    return rows.stream().mapToDouble(row -> Double.parseDouble(row[column])).sum();
  }

  private double entry(String file, String name) throws IOException {
    for (String[] row : rows(file)) {
      if (row[0].equals(name)) {
        return Double.parseDouble(row[1]);
      }
    }
    throw new IOException(file + " has no " + name);
  }

  private List<String[]> rows(String file) throws IOException {
    List<String[]> rows = new ArrayList<>();
    for (String line : text(file).split("\n")) {
      rows.add(StringUtils.tokenizeToStringArray(line, ": \t"));
    }
    return rows;
  }

  private boolean has(String file) {
    return new File(root.toFile(), file).exists();
  }

  private String text(String file) throws IOException {
    return new String(Files.readAllBytes(root.resolve(file)), StandardCharsets.UTF_8).trim();
  }
}
