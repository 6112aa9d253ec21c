package io.ssgovern.spring.records;

import java.net.URI;
import java.util.regex.Pattern;

/** Names the route and the callee of a call that declares none, as the SDK does. */
public final class Routes {
  /** A segment with a digit is an id, unless it is a word with a short number, such as v2. */
  private static final Pattern ID =
      Pattern.compile("/(?![A-Za-z]+[0-9]{1,2}(?:/|\\z))[^/0-9]*+[0-9][^/]*");

  private Routes() {}

  /** Returns {@code /orders/{id}} for {@code /orders/17}. */
  public static String guess(String path) {
    String cut = Kind.cut(path, Kind.ROUTE_CHARS_MAX);
    for (int index = 0; index < cut.length(); index++) {
      if (Character.isDigit(cut.charAt(index))) {
        return ID.matcher(cut).replaceAll("/{id}");
      }
    }
    return cut;
  }

  /** Returns the name of a callee that is no service. */
  static String hostOf(URI url) {
    int port = url.getPort();
    return url.getHost() + (port < 0 || port == 80 || port == 443 ? "" : ":" + port);
  }
}
