package io.ssgovern.spring.databases;

import io.lettuce.core.AbstractRedisClient;
import io.ssgovern.spring.records.Recorder;
import java.util.Comparator;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** Finds the Lettuce client in Spring Data's connection factory. */
final class RedisFactories {
  private RedisFactories() {}

  /** Hooks a bean if it is such a factory. */
  static void maybeHook(Object bean, String name, Supplier<Recorder> recorder) {
    if (!(bean instanceof LettuceConnectionFactory)) {
      return;
    }
    LettuceConnectionFactory factory = (LettuceConnectionFactory) bean;
    AbstractRedisClient client;
    try {
      client = factory.getRequiredNativeClient();
    } catch (IllegalStateException notStarted) {
      LogFactory.getLog(RedisFactories.class)
          .info("not recording commands at the bean " + name + ": it has not started yet");
      return;
    }
    LettuceCommands.addTo(client, addressOf(factory), recorder);
    if (factory.getEagerInitialization() && factory.getShareNativeConnection()) {
      // A connection knows only the listeners that its client had when it was opened.
      factory.initConnection();
    }
  }

  /** Returns the name of Sentinel's master or a cluster's first node; empty for one server. */
  private static String addressOf(LettuceConnectionFactory factory) {
    if (factory.isRedisSentinelAware()) {
      return factory.getSentinelConfiguration().getMaster().getName();
    } else if (factory.isClusterAware()) {
      return factory.getClusterConfiguration().getClusterNodes().stream()
          .map(node -> LettuceCommands.addressOf(node.getHost(), node.getPort()))
          .min(Comparator.naturalOrder())
          .orElse("");
    }
    return "";
  }
}
