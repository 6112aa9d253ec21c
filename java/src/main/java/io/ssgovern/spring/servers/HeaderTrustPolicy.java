package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.Membership;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.settings.Libraries;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;

/**
 * Decides whether the application believes the lane and the caller that a request claims. Mirrors
 * the SDK's {@code sdk/hooks/header_trust.py}.
 */
public final class HeaderTrustPolicy {
  /** The last alternative is a Unix socket. */
  private static final Pattern PRIVATE =
      Pattern.compile(
          "(10|127|192[.]168|169[.]254|172[.](1[6-9]|2\\d|3[01])"
              + "|100[.](6[4-9]|[7-9]\\d|1[01]\\d|12[0-7]))[.]"
              + "|\\[?((0:){7}1\\b|::1\\b|f[cd]\\w\\w:|fe80:)|[^.:]*$");

  private final Supplier<Membership> membership;
  private final String service;
  private final AtomicBoolean hasWarned = new AtomicBoolean();

  /** Null leaves the decision to the way in which a request has come. */
  private final Boolean trust;

  /** Reads {@code ssgovern.trust-lane}. */
  public HeaderTrustPolicy(Follower follower, SsGovernProperties settings) {
    this(
        () -> follower.own.now().membership,
        follower.caller.name,
        settings.trustLane() == null && Libraries.isGateway()
            ? Boolean.FALSE
            : settings.trustLane());
  }

  HeaderTrustPolicy(Supplier<Membership> membership, String service, Boolean trust) {
    this.membership = membership;
    this.service = service;
    this.trust = trust;
  }

  /** Whether a request's claims must be removed. {@code protocol} is such as {@code HTTP/1.1}. */
  public boolean rejects(Function<String, String> header, String peer, Supplier<String> protocol) {
    if (Boolean.TRUE.equals(trust)
        || membership.get().proves(header.apply(Membership.HEADER), service)
        || !hasAny(header, "baggage", "service-lane", "ssg-caller", "ssg-labels")) {
      return false;
    } else if (trust != null) {
      return true;
    }
    // Without further settings, nginx adds no header, but it speaks HTTP/1.0.
    boolean isOutside =
        hasAny(header, "x-forwarded-for", "x-real-ip", "forwarded")
            || !PRIVATE.matcher(peer == null ? "" : peer).lookingAt()
            || "HTTP/1.0".equals(protocol.get());
    if (isOutside && hasAny(header, "service-lane", "ssg-caller") && !hasWarned.getAndSet(true)) {
      LogFactory.getLog(HeaderTrustPolicy.class)
          .warn(
              ("ignoring the lane and caller of a request from " + peer + ", which came through")
                  + " a proxy or from a public address. If that is your own program, upgrade its"
                  + " SDK, starter or gateway. If no outside user reaches this application, set"
                  + " ssgovern.trust-lane=true");
    }
    return isOutside;
  }

  private static boolean hasAny(Function<String, String> header, String... names) {
    return Stream.of(names).anyMatch(name -> header.apply(name) != null);
  }
}
