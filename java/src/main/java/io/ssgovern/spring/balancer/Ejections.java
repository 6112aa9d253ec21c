package io.ssgovern.spring.balancer;

import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.Collections;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.CompletionContext;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.core.NestedExceptionUtils;

/**
 * The addresses of one service that accept no connection, such as that of a killed instance.
 *
 * <p>A failed call starts a probe, so no further call is spent on the question. Invariant: every
 * ejected address has a running probe, which ends the ejection.
 */
final class Ejections
    implements LoadBalancerLifecycle<Object, Object, ServiceInstance>, AutoCloseable {
  private static final Log LOG = LogFactory.getLog(Ejections.class);
  private static final int PROBE_MS = 1000;

  /** An ejection must end, because calls through a proxy can succeed where probes cannot. */
  private static final int PROBES_MAX = 60;

  private final ExecutorService threads =
      Executors.newCachedThreadPool(Daemons.named("ssgovern-probe"));
  private final Set<String> probed = new HashSet<>();
  private volatile Set<String> ejected = Collections.emptySet();

  /** Returns each as host:port. The set is replaced at every change. */
  Set<String> addresses() {
    return ejected;
  }

  @Override
  public void onStart(Request<Object> request) {}

  @Override
  public void onStartRequest(Request<Object> request, Response<ServiceInstance> chosen) {}

  @Override
  public void onComplete(CompletionContext<Object, ServiceInstance, Object> call) {
    Response<ServiceInstance> chosen = call.getLoadBalancerResponse();
    if (call.getThrowable() != null && chosen != null && chosen.getServer() != null) {
      Throwable cause = NestedExceptionUtils.getMostSpecificCause(call.getThrowable());
      suspect(chosen.getServer(), cause instanceof ConnectException);
    }
  }

  private synchronized void suspect(ServiceInstance instance, boolean isRefused) {
    if (threads.isShutdown()) {
      return;
    } else if (isRefused) {
      eject(instance);
    }
    if (probed.add(addressOf(instance))) {
      threads.execute(() -> probe(instance));
    }
  }

  private void probe(ServiceInstance instance) {
    try {
      for (int probes = 0; probes < PROBES_MAX && !accepts(instance); probes++) {
        eject(instance);
        Thread.sleep(PROBE_MS);
      }
    } catch (InterruptedException closed) {
      Thread.currentThread().interrupt();
    } finally {
      readmit(addressOf(instance));
    }
  }

  private static boolean accepts(ServiceInstance instance) {
    try (Socket socket = new Socket()) {
      socket.connect(new InetSocketAddress(instance.getHost(), instance.getPort()), PROBE_MS);
      return true;
    } catch (IOException unreachable) {
      return false;
    }
  }

  private synchronized void eject(ServiceInstance instance) {
    String address = addressOf(instance);
    Set<String> more = new HashSet<>(ejected);
    if (more.add(address)) {
      ejected = more;
      LOG.warn("leaving out " + instance.getServiceId() + " at " + address + ": cannot connect");
    }
  }

  private synchronized void readmit(String address) {
    probed.remove(address);
    Set<String> fewer = new HashSet<>(ejected);
    if (fewer.remove(address)) {
      ejected = fewer;
    }
  }

  private static String addressOf(ServiceInstance instance) {
    return Endpoint.address(instance.getHost(), instance.getPort());
  }

  @Override
  public synchronized void close() {
    threads.shutdownNow();
  }
}
