package io.ssgovern.spring.databases;

import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisChannelHandler;
import io.lettuce.core.RedisConnectionStateAdapter;
import io.lettuce.core.event.command.CommandBaseEvent;
import io.lettuce.core.event.command.CommandFailedEvent;
import io.lettuce.core.event.command.CommandListener;
import io.lettuce.core.event.command.CommandStartedEvent;
import io.lettuce.core.event.command.CommandSucceededEvent;
import io.lettuce.core.protocol.CommandType;
import io.lettuce.core.protocol.ProtocolKeyword;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Statements;
import io.ssgovern.spring.records.Statements.Outcome;
import io.ssgovern.spring.threads.CallContextHolder;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashSet;
import java.util.Locale;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Times the commands of one Lettuce client. It reads their names, but never their arguments. */
final class LettuceCommands extends RedisConnectionStateAdapter implements CommandListener {
  /** The commands by which a driver sets up its connections, and those whose duration is a wait. */
  private static final Set<String> LEFT_OUT =
      new HashSet<>(
          Arrays.asList(
              ("AUTH HELLO CLIENT COMMAND CLUSTER SENTINEL SELECT READONLY ASKING BLPOP BRPOP"
                      + " BRPOPLPUSH BLMOVE BLMPOP BZPOPMIN BZPOPMAX BZMPOP XREAD XREADGROUP WAIT"
                      + " WAITAOF MONITOR SUBSCRIBE PSUBSCRIBE SSUBSCRIBE")
                  .split(" ")));

  private static final Pattern NAME = Pattern.compile("[A-Za-z][A-Za-z._]{1,31}(?= |\\z)");

  /** Drivers and applications provoke these in their normal work. */
  private static final Pattern EXPECTED = Pattern.compile("(NOSCRIPT|MOVED|ASK|BUSYGROUP) ");

  private static final String CALL = LettuceCommands.class.getName();

  /** A refresh initializes a bean again, and a factory's client may be a bean too. */
  private static final Set<AbstractRedisClient> HOOKED =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private final Supplier<Recorder> recorder;
  private final boolean hasTracing;
  private volatile String address;

  private LettuceCommands(AbstractRedisClient client, String address, Supplier<Recorder> recorder) {
    this.recorder = recorder;
    this.address = address;
    hasTracing = client.getResources().tracing().isEnabled();
  }

  /** Hooks a bean if it is a client. It is named after the first server that it connects to. */
  static void maybeAddTo(Object bean, Supplier<Recorder> recorder) {
    if (bean instanceof AbstractRedisClient) {
      addTo((AbstractRedisClient) bean, "", recorder);
    }
  }

  /** Hooks the connections that a client opens from now on. */
  static void addTo(AbstractRedisClient client, String address, Supplier<Recorder> recorder) {
    if (!HOOKED.add(client)) {
      return;
    }
    LettuceCommands listener = new LettuceCommands(client, address, recorder);
    client.addListener((CommandListener) listener);
    client.addListener((RedisConnectionStateAdapter) listener);
  }

  static String addressOf(String host, int port) {
    return (host.contains(":") && !host.startsWith("[") ? "[" + host + "]" : host) + ":" + port;
  }

  @Override
  public void onRedisConnected(RedisChannelHandler<?, ?> connection, SocketAddress server) {
    if (address.isEmpty() && server instanceof InetSocketAddress) {
      InetSocketAddress place = (InetSocketAddress) server;
      address = addressOf(place.getHostString(), place.getPort());
    }
  }

  @Override
  public void commandStarted(CommandStartedEvent event) {
    Recorder connected = recorder.get();
    // The collector counts the spans that Micrometer exports for Lettuce.
    if (connected == null || !connected.statements.isOn() || hasTracing && connected.hasExporter) {
      return;
    }
    String name = nameOf(event.getCommand().getType());
    if (!LEFT_OUT.contains(name)) {
      CallContext context = CallContextHolder.context();
      String database = connected.statements.nameOf("redis", address);
      event
          .getContext()
          .put(CALL, connected.statements.startCommand(database, name, context.span, context.lane));
    }
  }

  @Override
  public void commandSucceeded(CommandSucceededEvent event) {
    end(event, Outcome.GOOD, null);
  }

  @Override
  public void commandFailed(CommandFailedEvent event) {
    boolean isExpected =
        EXPECTED.matcher(String.valueOf(event.getCause().getMessage())).lookingAt();
    end(event, isExpected ? Outcome.EXPECTED : Outcome.FAILED, event.getCause());
  }

  /** Lettuce 6.1 reports the late response to a command that has timed out, too. */
  private static void end(CommandBaseEvent event, Outcome outcome, Throwable failure) {
    Object call = event.getContext().remove(CALL);
    if (call != null) {
      ((Statements.Call) call).end(outcome, failure);
    }
  }

  /** Returns the first word only, because a program may pass a whole command as one text. */
  private static String nameOf(ProtocolKeyword type) {
    if (type instanceof CommandType) {
      return ((Enum<?>) type).name();
    }
    Matcher word = NAME.matcher(new String(type.getBytes(), StandardCharsets.ISO_8859_1));
    return word.lookingAt() ? word.group().toUpperCase(Locale.ROOT) : "OTHER";
  }
}
