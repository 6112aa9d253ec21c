package io.ssgovern.spring.nodes;

import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.calls.Callee;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.rules.BreakerRule;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.runtime.CallRuntime;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiConsumer;

/**
 * Probes the open circuits of one service whose rule has {@code probe.http}, until enough probes in
 * a row succeed. Mirrors {@code calls/selection/probing.py}.
 */
public final class HttpProbes {
  private static final int TIMEOUT_MS = 2000;

  private final BiConsumer<Double, Runnable> later;
  private final CallRuntime runtime;
  private final Set<Circuit> probed = ConcurrentHashMap.newKeySet();

  /** {@code later} runs a task, which may block, after some seconds. */
  public HttpProbes(BiConsumer<Double, Runnable> later, CallRuntime runtime) {
    this.later = later;
    this.runtime = runtime;
  }

  /** Starts to probe a circuit, unless that is under way. */
  public void start(Callee callee, Circuit circuit) {
    if (probed.add(circuit)) {
      later.accept(0.0, () -> probe(callee, circuit, 0));
    }
  }

  private void probe(Callee callee, Circuit circuit, int passedBefore) {
    // An opening holds this lock too, so it cannot find a probe that is about to end.
    synchronized (circuit.group) {
      if (!callee.guard.wantsHttpProbes(circuit)) {
        probed.remove(circuit);
        return;
      }
    }
    BreakerRule rule = circuit.group.rule();
    double leftS = circuit.probeAtS() - runtime.nowS();
    if (leftS > 0) {
      // In short steps, because a new version of the rule may shorten the pause.
      later.accept(Math.min(leftS, rule.probeEveryS), () -> probe(callee, circuit, 0));
      return;
    }
    List<Target.Instance> found =
        Target.only(
            callee.instances(),
            instance ->
                "instance".equals(rule.level) ? instance.id.equals(circuit.key) : instance.healthy);
    boolean isWell =
        !found.isEmpty()
            && responds(found.get((int) (runtime.random() * found.size())), rule.probeHttp);
    int passed = isWell ? passedBefore + 1 : 0;
    if (passed >= rule.probeCalls && callee.guard.wantsHttpProbes(circuit)) {
      circuit.close(runtime.nowS(), "GET " + rule.probeHttp + " succeeded");
    }
    later.accept(rule.probeEveryS, () -> probe(callee, circuit, passed));
  }

  private static boolean responds(Target.Instance instance, String path) {
    String scheme = "true".equals(instance.labels.get("secure")) ? "https" : "http";
    try {
      URI root = new URI(scheme, null, instance.host, instance.port, null, null, null);
      URI url = new URI(root + Facts.quote(path, "/?&=%:@+,"));
      HttpURLConnection request = (HttpURLConnection) url.toURL().openConnection(Proxy.NO_PROXY);
      request.setConnectTimeout(TIMEOUT_MS);
      request.setReadTimeout(TIMEOUT_MS);
      request.setInstanceFollowRedirects(false);
      request.setRequestProperty("user-agent", "ssgovern-probe");
      try {
        int status = request.getResponseCode();
        return status >= 200 && status < 400;
      } finally {
        request.disconnect();
      }
    } catch (IOException | URISyntaxException failedProbe) {
      return false;
    }
  }
}
