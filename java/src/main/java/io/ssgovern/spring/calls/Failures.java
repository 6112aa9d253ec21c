package io.ssgovern.spring.calls;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.ConnectException;
import java.net.NoRouteToHostException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.util.Locale;
import javax.net.ssl.SSLHandshakeException;

/** Names the exceptions of HTTP libraries as the field {@code retry.on} of a rule does. */
public final class Failures {
  private static final int CAUSES_MAX = 16;

  private Failures() {}

  /** Returns connect, timeout or reset. Returns null if the network is not the cause. */
  public static String kindOf(Throwable failure) {
    String kind = null;
    Throwable cause = failure;
    for (int depth = 0; cause != null && depth < CAUSES_MAX; depth++, cause = cause.getCause()) {
      // By name, because each library has classes of its own, and may be absent.
      String name = cause.getClass().getSimpleName();
      if (isUnsent(cause) || name.endsWith("ConnectTimeoutException")) {
        return "connect";
      } else if (name.endsWith("TimeoutException")) {
        kind = "timeout";
      } else if (cause instanceof InterruptedException || Thread.currentThread().isInterrupted()) {
        return null;
      } else if (cause instanceof InterruptedIOException) {
        // OkHttp reports the end of a call's time in this way.
        kind = "timeout";
      } else if (kind == null
          && (cause instanceof IOException || "AbortedException".equals(name))) {
        kind = "reset";
      }
    }
    return kind;
  }

  private static boolean isUnsent(Throwable cause) {
    return cause instanceof ConnectException
        || cause instanceof NoRouteToHostException
        || cause instanceof UnknownHostException
        || cause instanceof SSLHandshakeException
        || cause instanceof SocketTimeoutException
            && String.valueOf(cause.getMessage()).toLowerCase(Locale.ROOT).startsWith("connect");
  }

  /** Describes an attempt that its call rule has cut. */
  public static String timeoutMessage(String service, long timeoutMs) {
    return "no response from "
        + service
        + " within the "
        + timeoutMs
        + " ms that its call rule allows";
  }
}
