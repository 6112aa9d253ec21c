package io.ssgovern.spring.reporting;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.records.Samples;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

/** The settings of reports, and the samples of a machine. */
class ReportingTest {
  @TempDir Path root;

  private static ReportSettings settings(Object... properties) {
    StandardEnvironment environment = new StandardEnvironment();
    environment.getPropertySources().addFirst(new MapPropertySource("t", Json.object(properties)));
    return ReportSettings.of(environment);
  }

  private void write(String... filesAndTexts) throws IOException {
    for (int index = 0; index < filesAndTexts.length; index += 2) {
      Path file = root.resolve(filesAndTexts[index]);
      Files.createDirectories(file.getParent());
      Files.write(file, filesAndTexts[index + 1].getBytes(StandardCharsets.UTF_8));
    }
  }

  @Test
  void theCentreWinsOverPropertiesAndThoseOverTheSdksVariables() {
    ReportSettings own =
        settings(
            "SS_GOVERN_REPORT_TRACE_SHARE", "1",
            "ssgovern.report.traceShare", "5%",
            "SS_GOVERN_REPORT_INTERVAL", "500ms",
            "ssgovern.report.log-level", false);
    assertEquals(0.05, own.traceShare);
    assertEquals(0.5, own.intervalS);
    assertEquals(Lines.OFF, own.logLevel);
    assertEquals(Lines.INFO, own.with(Collections.singletonMap("log_level", "20")).logLevel);
    assertFalse(own.with(Collections.singletonMap("enabled", "False")).isEnabled);
    assertFalse(settings("SS_GOVERN_REPORT", "off").isEnabled);
  }

  @ParameterizedTest
  @CsvSource({"trace-share,5", "trace-share,'0,5'", "interval,1m", "log-level,loud", "samples,2"})
  void unusableValueStopsTheStart(String name, String value) {
    String setting = "ssgovern.report." + name;
    Exception thrown = assertThrows(IllegalArgumentException.class, () -> settings(setting, value));
    assertTrue(thrown.getMessage().startsWith(setting + " is " + value + ": use "));
  }

  @Test
  void ratesCoverTheTimeSinceTheLastReadingAndSkipVirtualDevices() throws IOException {
    MachineSamples machine = new MachineSamples(root);
    Samples samples = null;
    for (int step = 0; step < 2; step++) {
      String link = ":" + 500 * step + " 0 0 0 0 0 0 0 " + 100 * step + " 0\n";
      String disk = " 0 0 " + 10 * step + " 0 0 0 0 0\n";
      write(
          "proc/stat",
          "cpu  " + 25 * step + " 0 0 " + 75 * step + " 0 0 0 0 9 9\ncpu0 1",
          "proc/meminfo",
          "MemTotal: 1000 kB\nMemAvailable: 250 kB",
          "proc/net/dev",
          "head\nhead\n    lo" + link + "  eth0" + link,
          "proc/diskstats",
          " 8 0 sda" + disk + " 8 1 sda1" + disk,
          "sys/block/sda/size",
          "1",
          "proc/self/status",
          "garbled");
      machine.addTo(samples = new Samples(), 10 * step);
    }
    assertEquals(0.25, samples.get("system.cpu.utilization"));
    assertEquals(0.75, samples.get("system.memory.utilization"));
    assertEquals(50, samples.get("system.network.io", "direction", "receive"));
    assertEquals(512, samples.get("system.disk.io", "direction", "read"));
    assertNull(samples.get("container.cpu.limit"));
  }

  @ParameterizedTest
  @CsvSource({"true", "false"})
  void containersLimitsAreReadFromEitherVersionOfCgroups(boolean isV2) throws IOException {
    String id = String.join("", Collections.nCopies(64, "a"));
    String folder = "sys/fs/cgroup/kubepods/" + id + "/";
    if (isV2) {
      write(
          "proc/self/cgroup",
          "0::/kubepods/" + id + "/init",
          folder + "cpu.max",
          "50000 100000\n",
          folder + "cpu.stat",
          "usage_usec 1\nnr_periods 1\nnr_throttled 0",
          folder + "memory.max",
          "1000\n",
          folder + "memory.current",
          "700\n",
          folder + "memory.stat",
          "inactive_file 200");
    } else {
      write(
          "proc/self/cgroup", "4:cpu,cpuacct:/docker/" + id + "\n3:memory:/docker/" + id,
          "sys/fs/cgroup/cpu/cpu.cfs_quota_us", "50000\n",
          "sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n",
          "sys/fs/cgroup/cpu/cpu.stat", "nr_periods 1\nnr_throttled 0",
          "sys/fs/cgroup/cpuacct/cpuacct.usage", "1",
          "sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n",
          "sys/fs/cgroup/memory/memory.usage_in_bytes", "700\n",
          "sys/fs/cgroup/memory/memory.stat", "total_inactive_file 200");
    }
    Samples samples = new Samples();
    new MachineSamples(root).addTo(samples, 0);
    assertEquals(0.5, samples.get("container.cpu.limit"));
    assertEquals(0.5, samples.get("container.memory.utilization"));
  }
}
