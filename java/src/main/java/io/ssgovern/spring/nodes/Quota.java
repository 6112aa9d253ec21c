package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.limits.SharedLimits;
import java.io.IOException;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** Sends the requests of one service's shared limits to a node. */
final class Quota implements SharedLimits.Primary {
  private static final Log LOG = LogFactory.getLog(Quota.class);

  private final Follower follower;
  private final String service;
  private final String side;
  private volatile boolean isFailing;

  Quota(Follower follower, String service, boolean isOwn) {
    this.follower = follower;
    this.service = service;
    side = isOwn ? "callee" : "caller";
  }

  @Override
  public Json ask(List<Object> reports, List<Object> takes) throws SharedLimits.RefusedException {
    try {
      Json answer =
          follower.poll.shareLimits(
              Json.object("service", service, "side", side, "reports", reports, "takes", takes));
      if (isFailing) {
        isFailing = false;
        LOG.info("the limits of " + service + " are shared again");
      }
      return answer;
    } catch (IOException e) {
      if (!isFailing) {
        isFailing = true;
        LOG.warn("no primary shares the limits of " + service + ": " + e.getMessage());
      }
      if (e instanceof Nodes.RejectedException && ((Nodes.RejectedException) e).status != 429) {
        throw new SharedLimits.RefusedException();
      }
      return null;
    }
  }

  @Override
  public void later(double delayS, Runnable task) {
    follower.later(delayS, task);
  }
}
