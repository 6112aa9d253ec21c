package io.ssgovern.spring.dubbo;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.Membership;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.records.SentCall;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.registry.Shutdown;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.servers.HeaderTrustPolicy;
import io.ssgovern.spring.servers.IncomingRequest;
import io.ssgovern.spring.servers.ServerHook;
import io.ssgovern.spring.threads.CallContextHolder;
import java.util.Collections;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.apache.commons.logging.LogFactory;
import org.apache.dubbo.config.DubboShutdownHook;
import org.apache.dubbo.registry.RegistryFactory;
import org.apache.dubbo.rpc.GracefulShutdown;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;
import org.apache.dubbo.rpc.RpcContext;
import org.apache.dubbo.rpc.model.ApplicationModel;
import org.apache.dubbo.rpc.model.ProviderModel.RegisterStatedURL;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.util.ClassUtils;

/**
 * Applies lanes and guards to Dubbo 3's calls, and stops its providers together with the web
 * server.
 *
 * <p>Dubbo routes by the attachment {@code dubbo.tag}, which it drops after one call. So the lane
 * also travels in attachments with the names of HTTP's headers.
 */
public final class DubboHook extends ServerHook
    implements Shutdown.Server, ApplicationListener<ApplicationReadyEvent>, AutoCloseable {
  private static final String TAG = "dubbo.tag";
  private static final String LANE = "service-lane";
  private static final String TRACE = "traceparent";
  private static final String HAS_OUR_TRACE = "ssgovern.traced";
  private static final String VERSION = "application.version";

  private static volatile DubboHook current;

  private final ApplicationContext context;
  private final Follower follower;
  private final HeaderTrustPolicy claims;
  private final AtomicInteger running = new AtomicInteger();
  private volatile boolean hasServed;

  /** Null unless this Spring context stops Dubbo. */
  private volatile ApplicationModel application;

  DubboHook(
      ApplicationContext context,
      Follower follower,
      Registrar registrar,
      SsGovernProperties settings) {
    super(follower, registrar);
    claims = new HeaderTrustPolicy(follower, settings);
    this.context = context;
    this.follower = follower;
    follower.features.add("dubbo-lanes");
    current = this;
  }

  /** Returns the hook for the filters, which Dubbo creates. Null while the starter is off. */
  public static DubboHook current() {
    return current;
  }

  /** Adds the lane to a call that leaves. A tag that the application has set stays. */
  public void send(Invoker<?> consumer, Invocation call) {
    Facts.Message message = messageOf("", call::getAttachment);
    CallContext own = CallContextHolder.context();
    // Dubbo copies a request's attachments to its calls, also in threads that have no lane.
    String lane = own == CallContext.NONE ? CallContext.of(message).lane : own.lane;
    if (lane.isEmpty()) {
      Facts facts = new Facts(message, follower.caller.name, follower.caller.labels, "");
      Rules rules = follower.own.now().rules;
      lane = rules.laneEntered(facts.caller, facts, own.isServed ? null : Target.RANDOM);
    }
    replace(call, LANE, lane);
    replace(call, "baggage", own.inLane(lane).baggageWith(message.header("baggage")));
    if (!lane.isEmpty()
        && Facts.present(call.getAttachment(TAG)) == null
        && !consumer.getUrl().hasParameter(TAG)) {
      call.setAttachment(TAG, lane);
    }
  }

  private static void replace(Invocation call, String attachment, String value) {
    call.getObjectAttachments().compute(attachment, (name, old) -> Facts.present(value));
  }

  /** Serves a request in its lane, and counts it until it has a result. */
  public Result serve(Invoker<?> provider, Invocation request) {
    String peer = RpcContext.getServiceContext().getRemoteHost();
    Function<String, String> claimed = name -> headerOf(request, name);
    Facts.Message message =
        messageOf(
            peer == null ? "" : peer,
            claims.rejects(claimed, peer, () -> "") ? withoutClaims(claimed) : claimed);
    IncomingRequest incoming =
        arrive(
            message, DubboCalls.named(message, provider, request), DubboCalls.isBuiltIn(provider));
    CallContext before = CallContextHolder.swap(incoming.context);
    hasServed = true;
    running.incrementAndGet();
    Result result = null;
    try {
      result = DubboCalls.serve(incoming, follower.caller.name, provider, request);
      return result.whenCompleteWithContext((value, failure) -> running.decrementAndGet());
    } finally {
      CallContextHolder.swap(before);
      if (result == null) {
        running.decrementAndGet();
      }
    }
  }

  /** Sends one attempt of a call through the limits and breakers of the provider's application. */
  Result call(Invoker<?> provider, Invocation call) {
    String service = provider.getUrl().getRemoteApplication();
    replace(
        call,
        Membership.HEADER,
        service == null ? "" : follower.own.now().membership.keyOf(service));
    if (Facts.present(service) == null || DubboCalls.isBuiltIn(provider)) {
      return provider.invoke(call);
    }
    if (call.getAttributes().remove(HAS_OUR_TRACE) != null) {
      // Dubbo retries with the same invocation.
      call.getObjectAttachments().remove(TRACE);
    }
    Facts.Message message = DubboCalls.named(messageOf("", call::getAttachment), provider, call);
    String lane = CallContext.of(message).lane;
    Facts facts = new Facts(message, follower.caller.name, follower.caller.labels, lane);
    SentCall record =
        follower.recorder.send(
            CallContextHolder.context().span, service, message, "/" + message.rpc(), lane);
    record.sentTo(provider.getUrl().getAddress(), provider.getUrl().getParameter(VERSION, ""));
    record.writeHeaders(
        (name, value) -> {
          call.setAttachment(name, value);
          call.put(HAS_OUR_TRACE, true);
        });
    return DubboCalls.send(follower.follow(service), facts, record, provider, call);
  }

  private static Function<String, String> withoutClaims(Function<String, String> claimed) {
    return name -> {
      String value = claimed.apply(name);
      return value == null
          ? null
          : Facts.present(
              String.join(",", Forwarding.withoutClaims(name, Collections.singletonList(value))));
    };
  }

  private String headerOf(Invocation request, String name) {
    if ("ssg-caller".equals(name)) {
      return RpcContext.getServiceContext().getRemoteApplicationName();
    }
    String value = request.getAttachment(name);
    if (value == null && LANE.equals(name)) {
      // A consumer without the starter sends only a tag, and tags have other uses too.
      String tag = request.getAttachment(TAG);
      return follower.own.now().rules.lanes.stream().anyMatch(lane -> lane.name.equals(tag))
          ? tag
          : null;
    }
    return value;
  }

  private static Facts.Message messageOf(String peer, Function<String, String> attachments) {
    return new Facts.Message(
        "",
        "",
        null,
        peer,
        attachments.andThen(
            value -> value == null ? Collections.emptyList() : Collections.singletonList(value)));
  }

  /** Dubbo's own hook would destroy it 10 s after SIGTERM, in the middle of the drain. */
  @Override
  public void onApplicationEvent(ApplicationReadyEvent event) {
    String keepsRunning = "dubbo.module.keepRunningOnSpringClosed";
    if (event.getApplicationContext() != context
        || context.getEnvironment().getProperty(keepsRunning, Boolean.class, false)) {
      return;
    }
    application = context.getBeanProvider(ApplicationModel.class).getIfUnique();
    Object deployer = application == null ? null : application.getDeployer();
    if (deployer != null && LibraryInternals.DUBBO_SHUTDOWN_HOOK.check()) {
      Object hook = LibraryInternals.DUBBO_SHUTDOWN_HOOK.read(deployer, DubboShutdownHook.class);
      if (hook != null) {
        ((DubboShutdownHook) hook).unregister();
      }
    }
  }

  @Override
  public boolean leave() {
    if (application == null) {
      return false;
    }
    try {
      if (ClassUtils.isPresent("org.apache.dubbo.rpc.GracefulShutdown", null)) {
        // This reaches the consumers even while no node does.
        GracefulShutdown.getGracefulShutdowns(application.getFrameworkModel())
            .forEach(GracefulShutdown::readonly);
      }
      // It only deregisters: providers and consumers work until Spring destroys them.
      application.getDeployer().preDestroy();
      deregisterInterfaces(application);
    } catch (RuntimeException e) {
      LogFactory.getLog(DubboHook.class).warn("cannot deregister Dubbo's providers: " + e);
    }
    return hasServed;
  }

  /** In Dubbo 3.1 and early 3.2, {@code preDestroy} deregisters only the application itself. */
  private static void deregisterInterfaces(ApplicationModel application) {
    RegistryFactory registries = application.getAdaptiveExtension(RegistryFactory.class);
    application.getApplicationServiceRepository().allProviderModels().stream()
        .flatMap(provider -> provider.getStatedUrl().stream())
        .filter(RegisterStatedURL::isRegistered)
        .forEach(
            stated -> {
              registries.getRegistry(stated.getRegistryUrl()).unregister(stated.getProviderUrl());
              stated.setRegistered(false);
            });
  }

  @Override
  public boolean isIdle() {
    return running.get() == 0;
  }

  @Override
  public void close() {
    if (current == this) {
      current = null;
    }
  }
}
