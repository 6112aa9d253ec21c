package io.ssgovern.spring;

import org.springframework.core.Ordered;

/** Where requests arrive. */
abstract class ServerHook {
  /** Ahead of security and of the application's filters, which may make calls. */
  static final int EARLY = Ordered.HIGHEST_PRECEDENCE + 10;

  private final Follower follower;
  private final boolean trustsLane;

  ServerHook(Follower follower, SsGovernProperties settings) {
    this.follower = follower;
    this.trustsLane = settings.trustLane();
  }

  CallContext admit(Facts.Message request) {
    return follower.own.now().admit(follower.caller, request, trustsLane, Balancer.RANDOM);
  }
}
