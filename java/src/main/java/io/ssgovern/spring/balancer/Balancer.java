package io.ssgovern.spring.balancer;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.nodes.Features;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.threads.CallContextHolder;
import io.ssgovern.spring.threads.Waits;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.DefaultRequest;
import org.springframework.cloud.client.loadbalancer.DefaultResponse;
import org.springframework.cloud.client.loadbalancer.EmptyResponse;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.RequestData;
import org.springframework.cloud.client.loadbalancer.RequestDataContext;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.client.loadbalancer.RetryableRequestContext;
import org.springframework.cloud.loadbalancer.core.ReactorLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.Environment;
import org.springframework.http.HttpHeaders;
import reactor.core.publisher.Mono;

/** Chooses the instance for each call of one service, whichever client makes the call. */
public final class Balancer implements ReactorServiceInstanceLoadBalancer {

  /** The attempts of the blocking call that this thread sends. */
  public static final ThreadLocal<Attempts> ATTEMPTS = new ThreadLocal<>();

  private static final Log LOG = LogFactory.getLog(Balancer.class);
  private static final long WARNING_PAUSE_MS = 10_000;

  private final String service;
  private final Follower follower;
  private final Target.Caller caller;
  private final Subscription subscription;
  private final SwitchAnswers answers;
  private final Ejections ejections;
  private final ObjectProvider<ServiceInstanceListSupplier> springs;
  private final Fallbacks fallbacks;
  private volatile View view;
  private volatile boolean isStatic;
  private volatile long warnedMs;

  /** A target as this process sees it, with the inputs that it was built from. */
  private static final class View {
    final Target subscription;
    final List<ServiceInstance> others;
    final Set<String> ejected;
    final Target target;

    View(Target subscription, List<ServiceInstance> others, Set<String> ejected) {
      this.subscription = subscription;
      this.others = others;
      this.ejected = ejected;
      List<Target.Instance> all = new ArrayList<>(subscription.instances);
      // Spring's supplier also asks this starter, and caches the answer for too long.
      others.stream()
          .filter(other -> !(other instanceof Endpoint))
          .forEach(other -> all.add(Endpoint.instanceOf(other)));
      all.replaceAll(
          instance ->
              ejected.contains(Endpoint.address(instance.host, instance.port))
                  ? instance.unhealthy()
                  : instance);
      target = subscription.with(all, System.currentTimeMillis());
    }
  }

  Balancer(
      String service,
      Follower follower,
      SwitchAnswers answers,
      Fallbacks fallbacks,
      Ejections ejections,
      ObjectProvider<ServiceInstanceListSupplier> springs) {
    this.service = service;
    this.follower = follower;
    this.caller = follower.caller;
    this.subscription = follower.follow(service);
    this.answers = answers;
    this.fallbacks = fallbacks;
    this.ejections = ejections;
    this.springs = springs;
  }

  @Override
  @SuppressWarnings("rawtypes") // as in Spring's interface
  public Mono<Response<ServiceInstance>> choose(Request request) {
    CallContext ofThread = CallContextHolder.context();
    Attempts blocking = ATTEMPTS.get();
    Mono<Response<ServiceInstance>> choice =
        Mono.deferContextual(
            reactor ->
                choose(
                    request,
                    CallContextHolder.context(reactor, ofThread),
                    reactor.getOrDefault(Attempts.class, blocking)));
    return subscription.ready.isDone() ? choice : subscription.whenReady().then(choice);
  }

  private Mono<Response<ServiceInstance>> choose(
      Request<?> request, CallContext context, Attempts ofHook) {
    Object call = request == null ? null : request.getContext();
    RequestData sent =
        call instanceof RequestDataContext ? ((RequestDataContext) call).getClientRequest() : null;
    Endpoint.Chosen forGateway = Endpoint.Chosen.of(sent);
    Attempts attempts = attemptsOf(ofHook, forGateway);
    Call pending = new Call(request, context, attempts, sent, forGateway);
    return withTarget(request, pending::choose);
  }

  /** One choice. It builds no chain of operators unless it has to wait, since that is slow. */
  private final class Call {
    final Request<?> request;
    final CallContext context;
    final Attempts attempts;
    final RequestData sent;
    final Endpoint.Chosen forGateway;

    Call(
        Request<?> request,
        CallContext context,
        Attempts attempts,
        RequestData sent,
        Endpoint.Chosen forGateway) {
      this.request = request;
      this.context = context;
      this.attempts = attempts;
      this.sent = sent;
      this.forGateway = forGateway;
    }

    Mono<Response<ServiceInstance>> choose(Target target) {
      if (attempts != null && attempts.decision() == null) {
        Target.Decision decision = decide(target);
        attempts.answeredBy(fallbacks::answer);
        attempts.record(follower.recorder, decision, context);
        GuardedCall guarded = attempts.begin(decision, subscription.callee(), context.attempt);
        if (guarded.ticket() != null) {
          // The target may change during the wait.
          return Waits.reactive(guarded).then(Mono.defer(() -> withTarget(request, this::choose)));
        }
      }
      Endpoint chosen =
          attempts == null
              ? chooseOnce(decide(target), request == null ? null : request.getContext())
              : chooseNext(attempts, target);
      if (forGateway != null) {
        forGateway.endpoint = chosen;
      }
      return Mono.just(chosen == null ? new EmptyResponse() : new DefaultResponse(chosen));
    }

    private Target.Decision decide(Target target) {
      Facts.Message message = messageOf(sent, attempts == null ? "" : attempts.ip());
      return target.decide(caller, context, message, Target.RANDOM);
    }
  }

  /** Returns null for a client whose attempts no hook follows, and reports what a client lacks. */
  private Attempts attemptsOf(Attempts ofHook, Endpoint.Chosen forGateway) {
    Features features = follower.features;
    if (ofHook != null && service.equals(ofHook.service)) {
      if (ofHook.clientWithoutTimeouts != null) {
        features.addLack("timeouts", ofHook.clientWithoutTimeouts);
      }
      return ofHook;
    }
    String client = forGateway == null ? "LoadBalancerClient" : "Gateway-WebMVC";
    features.addLack("timeouts", client);
    features.addLack("retries", client);
    if (forGateway == null) {
      features.addBypass(client, service);
      return null;
    }
    return forGateway.begin(service);
  }

  private Endpoint chooseNext(Attempts attempts, Target target) {
    Target.Instance next = attempts.choose(target);
    if (next != null) {
      return Endpoint.chosen(service, next, attempts.headers());
    }
    Refusal refusal = attempts.refusal();
    // A gateway's exception handlers may want to answer.
    boolean isForHook =
        fallbacks.has(refusal.fallback) || attempts.isOfGateway() && !refusal.hasOwnAnswer();
    if (refusal.leavesNoAnswer() || "switch".equals(refusal.kind) && !isForHook) {
      return refuse(refusal);
    }
    throw new RefusedException(refusal.describe(service));
  }

  /** A retry of Spring's own goes to another instance. */
  private Endpoint chooseOnce(Target.Decision decision, Object call) {
    if (decision.refusal != null) {
      return refuse(decision.refusal);
    }
    List<Target.Instance> allowed = decision.instances();
    if (call instanceof RetryableRequestContext && allowed.size() > 1) {
      ServiceInstance failed = ((RetryableRequestContext) call).getPreviousServiceInstance();
      if (failed != null) {
        allowed = Target.only(allowed, instance -> !instance.id.equals(failed.getInstanceId()));
      }
    }
    Target.Instance chosen =
        Rules.byWeight(allowed, instance -> instance.weight, Target.RANDOM.getAsDouble());
    return Endpoint.chosen(service, chosen, decision.headers);
  }

  /**
   * For a service without registered instances, asks Spring's other sources, such as its static
   * list.
   */
  private <T> Mono<T> withTarget(Request<?> request, Function<Target, Mono<T>> use) {
    Target now = subscription.now();
    ServiceInstanceListSupplier supplier = now.instances.isEmpty() ? springs.getIfUnique() : null;
    if (supplier == null) {
      return use.apply(adjusted(now, Collections.emptyList()));
    }
    return supplier
        .get(request == null ? new DefaultRequest<>() : request)
        .next()
        .map(others -> adjusted(now, others))
        .defaultIfEmpty(now)
        .flatMap(use);
  }

  private Target adjusted(Target now, List<ServiceInstance> others) {
    if (isStatic == others.isEmpty()) {
      isStatic = !others.isEmpty();
      if (isStatic) {
        LOG.info("no registered instance of " + service + " takes traffic: using Spring's list");
      }
    }
    Set<String> ejected = ejections.addresses();
    if (others.isEmpty() && ejected.isEmpty()) {
      return now;
    }
    View last = view;
    if (last == null
        || last.subscription != now
        || last.ejected != ejected
        || !last.others.equals(others)) {
      last = new View(now, others, ejected);
      view = last;
    }
    return last.target;
  }

  /** Returns the address of a switch's answer, or null. */
  private Endpoint refuse(Refusal refusal) {
    if (refusal.answer != null) {
      return answers.endpointOf(service, refusal);
    }
    long nowMs = System.currentTimeMillis();
    if (nowMs - warnedMs > WARNING_PAUSE_MS) {
      warnedMs = nowMs;
      LOG.warn(reason(service, subscription.now(), refusal.rule));
    }
    return null;
  }

  /** Explains why a call has found no instance. The rule may be empty. */
  public static String reason(String service, Target target, String rule) {
    if (target == Target.UNKNOWN) {
      return "no node has sent the instances of " + service + "; see \"cannot follow\" in this log";
    } else if (target.hasOnlyDubbo()) {
      return service
          + " has only Dubbo's instances, which get no HTTP calls; if a Triple port also serves"
          + " HTTP, add ssg-http=true to the provider's DUBBO_LABELS";
    } else if (!rule.isEmpty()) {
      return rule + " says `otherwise: fail`, and finds no instance of " + service;
    }
    return "no instance of " + service + " takes traffic; see `ss-govern services`";
  }

  private static Facts.Message messageOf(RequestData request, String ip) {
    Facts.Message message = Facts.Message.NONE;
    if (request != null) {
      String path = request.getUrl().getPath();
      message =
          new Facts.Message(
              request.getHttpMethod() == null ? "" : request.getHttpMethod().name(),
              Facts.present(path) == null ? "/" : path,
              request.getUrl().getRawQuery(),
              ip,
              name -> valuesOf(request.getHeaders(), name));
    }
    return Seata.isInTransaction() ? message.inTransaction() : message;
  }

  /** Of the methods that return all values, only forEach is the same in Spring 6 and 7. */
  public static List<String> valuesOf(HttpHeaders headers, String name) {
    List<String> found = new ArrayList<>();
    if (headers.getFirst(name) != null) {
      headers.forEach(
          (key, values) ->
              found.addAll(key.equalsIgnoreCase(name) ? values : Collections.emptyList()));
    }
    return found;
  }

  /** Spring builds a child context from this for each called service. */
  public static class PerService {
    /** Primary, because Spring finds no instance at all if it finds two balancers. */
    @Bean
    @Primary
    ReactorServiceInstanceLoadBalancer ssGovernBalancer(
        Environment environment,
        Follower follower,
        SwitchAnswers answers,
        Fallbacks fallbacks,
        Ejections ejections,
        ObjectProvider<ServiceInstanceListSupplier> springs) {
      String service = LoadBalancerClientFactory.getName(environment);
      return new Balancer(service, follower, answers, fallbacks, ejections, springs);
    }

    @Bean
    Ejections ssGovernEjections() {
      return new Ejections();
    }

    @Bean
    SmartInitializingSingleton ssGovernOtherBalancers(ListableBeanFactory beans) {
      return () -> {
        for (String name : beans.getBeanNamesForType(ReactorLoadBalancer.class)) {
          if (!(beans.getBean(name) instanceof Balancer)) {
            LOG.warn("the balancer " + name + " is not used: ss-govern's rules choose instances");
          }
        }
      };
    }
  }
}
