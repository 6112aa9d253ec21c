package io.ssgovern.spring.reporting;

import com.sun.management.OperatingSystemMXBean;
import com.sun.management.UnixOperatingSystemMXBean;
import io.ssgovern.spring.records.Samples;
import java.lang.management.GarbageCollectorMXBean;
import java.lang.management.ManagementFactory;
import java.lang.management.MemoryPoolMXBean;
import java.lang.management.MemoryType;
import java.lang.management.MemoryUsage;
import org.springframework.util.ClassUtils;

/** The samples of this JVM, under OpenTelemetry's names. */
final class JvmSamples {
  /** A runtime that jlink has built may lack this module. */
  private static final boolean HAS_PROCESS =
      ClassUtils.isPresent("com.sun.management.UnixOperatingSystemMXBean", null);

  private JvmSamples() {}

  static void addTo(Samples samples) {
    ManagementFactory.getMemoryPoolMXBeans().forEach(pool -> addPool(samples, pool));
    for (GarbageCollectorMXBean collector : ManagementFactory.getGarbageCollectorMXBeans()) {
      // ZGC and Shenandoah also report their cycles, during which the program runs.
      String action = collector.getName().endsWith("Cycles") ? "end of GC cycle" : "pause";
      String[] labels = {"jvm.gc.action", action, "jvm.gc.name", collector.getName()};
      samples.addTotal("jvm.gc.duration.sum", collector.getCollectionTime() / 1000.0, labels);
      samples.addTotal("jvm.gc.duration.count", collector.getCollectionCount(), labels);
    }
    samples.add("jvm.thread.count", ManagementFactory.getThreadMXBean().getThreadCount());
    Object system = ManagementFactory.getOperatingSystemMXBean();
    if (HAS_PROCESS && system instanceof OperatingSystemMXBean) {
      samples.addTotal("jvm.cpu.time", ((OperatingSystemMXBean) system).getProcessCpuTime() / 1e9);
    }
    if (HAS_PROCESS && system instanceof UnixOperatingSystemMXBean) {
      UnixOperatingSystemMXBean unix = (UnixOperatingSystemMXBean) system;
      samples.add("process.open_file_descriptor.count", unix.getOpenFileDescriptorCount());
      samples.add("process.open_file_descriptor.limit", unix.getMaxFileDescriptorCount());
    }
  }

  private static void addPool(Samples samples, MemoryPoolMXBean pool) {
    String type = pool.getType() == MemoryType.HEAP ? "heap" : "non_heap";
    String[] labels = {"jvm.memory.pool.name", pool.getName(), "jvm.memory.type", type};
    MemoryUsage now = pool.getUsage();
    MemoryUsage collected = pool.getCollectionUsage();
    if (now != null) {
      samples.add("jvm.memory.used", now.getUsed(), labels);
    }
    if (now != null && now.getMax() >= 0) {
      samples.add("jvm.memory.limit", now.getMax(), labels);
    }
    if (collected != null) {
      samples.add("jvm.memory.used_after_last_gc", collected.getUsed(), labels);
    }
  }
}
