package io.ssgovern.spring.nodes;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.Settings;
import java.net.URI;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.core.env.Environment;

/**
 * Where the nodes are, and whether they speak TLS.
 *
 * <p>A setting wins over the variables that the command and the SDK read. Once anything asks for
 * TLS, only an address that starts with {@code http://} is reached in plain text.
 */
public final class Servers {
  static final String VARIABLE = "SS_GOVERN_SERVER";
  static final String CA_VARIABLE = "SS_GOVERN_TLS_CA";

  private static final String SETTING = "ssgovern.server";
  private static final int NATIVE_PORT = 7420;
  private static final Pattern ADDRESS = Pattern.compile("(.*?)(?::([0-9]{1,5}))?");

  /** The HTTP ports, as the setting would name them. */
  public final List<String> names;

  public final List<URI> urls;

  /** The PEM file of the certificate authority. Empty for a bundle, or for the JDK's own list. */
  public final String authority;

  /** The setting or variable that has turned TLS on; empty if none has. */
  final String tlsOrigin;

  private final boolean isFromVariable;

  /** Reads the settings and variables. Throws IllegalArgumentException for a bad address. */
  public Servers(SsGovernProperties settings, Environment environment) {
    String exported = environment.getProperty(VARIABLE, "").trim();
    isFromVariable = !exported.isEmpty() && !Settings.isSet(environment, SETTING);
    names =
        isFromVariable
            ? Stream.of(exported.split(",")).map(Servers::httpPortOf).collect(Collectors.toList())
            : settings.server();
    if (names.isEmpty()) {
      throw new IllegalArgumentException(SETTING + " is empty: name a node's HTTP port");
    }
    if (Facts.present(settings.sslBundle()) != null) {
      tlsOrigin = "ssgovern.ssl-bundle";
      authority = "";
    } else if (Facts.present(settings.tlsCa()) != null) {
      tlsOrigin = "ssgovern.tls-ca";
      authority = settings.tlsCa();
    } else if (names.stream().allMatch(name -> name.trim().matches("(?i)http://.*"))) {
      tlsOrigin = "";
      authority = "";
    } else {
      authority = environment.getProperty(CA_VARIABLE, "");
      tlsOrigin = authority.isEmpty() ? otherTlsVariable(environment) : CA_VARIABLE;
    }
    urls = names.stream().map(name -> parse(name.trim())).collect(Collectors.toList());
  }

  /** Returns what to check if a node has never answered. */
  String hint() {
    String port =
        isFromVariable
            ? "; the starter expects a node's HTTP port one above its port in SS_GOVERN_SERVER:"
                + " if it is elsewhere, set ssgovern.server"
            : "; is that a node's HTTP port, by default 7421?";
    return (tlsOrigin.isEmpty() ? "" : "; TLS is on because of " + tlsOrigin) + port;
  }

  private static String otherTlsVariable(Environment environment) {
    if (environment.getProperty("SS_GOVERN_TLS", "").trim().matches("(?i)1|t|true|y|yes|on")) {
      return "SS_GOVERN_TLS";
    }
    return environment.getProperty("SS_GOVERN_TLS_CERT", "").isEmpty() ? "" : "SS_GOVERN_TLS_CERT";
  }

  /** The variable names the native ports. A node's HTTP port is by default the next one. */
  private static String httpPortOf(String address) {
    Matcher parts = ADDRESS.matcher(address.trim());
    if (!parts.matches() || address.contains("://")) {
      throw new IllegalArgumentException(VARIABLE + ": write " + address + " as host:port");
    }
    int port = parts.group(2) == null ? NATIVE_PORT : Integer.parseInt(parts.group(2));
    return parts.group(1) + ":" + (port + 1);
  }

  private URI parse(String server) {
    String scheme = tlsOrigin.isEmpty() ? "http://" : "https://";
    String url = server.contains("://") ? server : scheme + server;
    boolean lacksPort = !server.contains("://") && !server.matches(".*:\\d+/?");
    URI uri = URI.create(url.replaceAll("/+$", "") + (lacksPort ? ":7421" : ""));
    if (uri.getHost() == null || !uri.getScheme().matches("(?i)https?")) {
      String origin = isFromVariable ? VARIABLE : SETTING;
      throw new IllegalArgumentException(origin + ": write " + server + " as host:port");
    }
    return uri;
  }
}
