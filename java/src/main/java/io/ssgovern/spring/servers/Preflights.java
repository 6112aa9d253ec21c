package io.ssgovern.spring.servers;

import io.ssgovern.spring.rules.Facts;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.UnaryOperator;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.StringUtils;

/**
 * Keeps limits from breaking CORS. Mirrors the SDK's {@code hooks/cors.py}.
 *
 * <p>Spring's dispatchers pass no preflight to a handler, so a preflight needs no limit. An
 * application's policy may be in any filter or mapping, all of which come after the limits. So the
 * hook of a refused request sends them its preflight instead, and copies their decision.
 */
final class Preflights {
  static final String ALLOW_ORIGIN = "access-control-allow-origin";

  private static final String METHOD = "access-control-request-method";
  private static final String CREDENTIALS = "access-control-allow-credentials";
  private static final String EXPOSE = "access-control-expose-headers";

  /** The headers that decide whether a request is of another origin, and that hold no secret. */
  private static final String[] KEPT = {
    "origin", "host", "forwarded", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto"
  };

  private Preflights() {}

  /** Whether a request is a preflight as browsers send it: without credentials and a body. */
  static boolean isPreflight(String method, UnaryOperator<String> header) {
    return "OPTIONS".equals(method)
        && header.apply("origin") != null
        && header.apply(METHOD) != null
        && header.apply("authorization") == null
        && header.apply("cookie") == null
        && header.apply("transfer-encoding") == null
        && (header.apply("content-length") == null || "0".equals(header.apply("content-length")));
  }

  /** Returns the headers of the preflight that would announce a request. */
  static Map<String, String> headersFor(String method, UnaryOperator<String> header) {
    Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    for (String name : KEPT) {
      headers.computeIfAbsent(name, header);
    }
    headers.put(METHOD, method);
    return headers;
  }

  /** Returns the parameters of a query, which may be null. A mapping may depend on them. */
  static Map<String, String[]> parametersOf(String query) {
    Map<String, String[]> parameters = new LinkedHashMap<>();
    for (String pair : StringUtils.tokenizeToStringArray(query, "&")) {
      String[] parts = pair.replace('+', ' ').split("=", 2);
      String[] value = {parts.length == 1 ? "" : Facts.unquote(parts[1])};
      parameters.merge(Facts.unquote(parts[0]), value, StringUtils::concatenateStringArrays);
    }
    return parameters;
  }

  /** Returns the headers that a refusal gets from the response to its preflight. */
  static Map<String, String> granted(UnaryOperator<String> header) {
    Map<String, String> headers = new LinkedHashMap<>();
    if (headers.computeIfAbsent(ALLOW_ORIGIN, header) != null) {
      headers.computeIfAbsent(CREDENTIALS, header);
      headers.computeIfAbsent(EXPOSE, header);
      headers.merge(EXPOSE, "retry-after", (own, ours) -> own + ", " + ours);
    }
    headers.put("vary", "Origin");
    return headers;
  }

  /** The refusal goes out nonetheless. Not a warning, because a flood would fill the log. */
  static void onFailure(Throwable thrown) {
    LogFactory.getLog(Preflights.class).debug("the preflight of a refused request failed", thrown);
  }
}
