package io.ssgovern.spring.clients;

import feign.Capability;
import feign.Client;
import feign.Request;
import feign.RequestTemplate;
import feign.Response;
import feign.RetryableException;
import feign.Retryer;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Rules;
import java.net.URI;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * Applies the callee's rules to Feign's calls. Clients with a fixed URL stay as they are.
 *
 * <p>Public, because Feign calls a capability by reflection.
 */
public final class FeignAttempts implements Capability {
  private static final int USUAL_READ_MS = new Request.Options().readTimeoutMillis();

  /** Of this thread's last call. Feign gives a Retryer nothing else that leads to the call. */
  private static final ThreadLocal<Boolean> HAS_FAILED = ThreadLocal.withInitial(() -> false);

  @Override
  public Client enrich(Client client) {
    ApacheRetries apache = new ApacheRetries("Feign");
    return (request, own) -> {
      String host = hostOf(request.url());
      Attempts call = new Attempts(host, null).onRoute(routeOf(request));
      Request.Options options = new RuledOptions(own, call);
      try {
        return BlockingAttempts.run(
            call,
            () -> client.execute(request, options),
            response -> report(call, response),
            answer -> responseOf(answer, call, request));
      } finally {
        HAS_FAILED.set(call.hasFailed());
        if (call.decision() != null) {
          apache.maybeWarn(host, client);
        }
      }
    };
  }

  @Override
  public Retryer enrich(Retryer own) {
    return new YieldingRetryer(own);
  }

  private static String hostOf(String url) {
    try {
      return URI.create(url).getHost();
    } catch (IllegalArgumentException forTheClientToJudge) {
      return null;
    }
  }

  private static String routeOf(Request request) {
    RequestTemplate sent = request.requestTemplate();
    return sent == null || sent.methodMetadata() == null
        ? ""
        : sent.methodMetadata().template().path();
  }

  private static Response responseOf(Answer answer, Attempts call, Request request) {
    Map<String, Collection<String>> headers = new LinkedHashMap<>();
    answer.headers.forEach((name, value) -> headers.put(name, Collections.singletonList(value)));
    return Response.builder()
        .status(answer.status)
        .reason(call.refusal().describe(call.service))
        .headers(headers)
        .body(answer.body)
        .request(request)
        .build();
  }

  private static long report(Attempts call, Response response) {
    return call.answered(response.status(), name -> joined(response.headers().get(name)), true);
  }

  private static String joined(Collection<String> values) {
    return values == null ? null : String.join(",", values);
  }

  /** Leaves to the application's Retryer only what rules do not cover, such as a 401. */
  private static final class YieldingRetryer implements Retryer {
    private final Retryer own;

    YieldingRetryer(Retryer own) {
      this.own = own;
    }

    @Override
    public void continueOrPropagate(RetryableException failure) {
      if (HAS_FAILED.get()) {
        throw failure;
      }
      own.continueOrPropagate(failure);
    }

    @Override
    public Retryer clone() {
      return new YieldingRetryer(own.clone());
    }
  }

  /** The HTTP client reads these after the balancer has found the call's rule. */
  private static final class RuledOptions extends Request.Options {
    private final Attempts call;

    RuledOptions(Request.Options own, Attempts call) {
      super(
          own.connectTimeoutMillis(),
          TimeUnit.MILLISECONDS,
          own.readTimeoutMillis(),
          TimeUnit.MILLISECONDS,
          own.isFollowRedirects());
      this.call = call;
    }

    /** The same for all calls of a rule, because Feign builds a JDK client for each value. */
    @Override
    public int connectTimeoutMillis() {
      Rules.Call plan = call.timeoutMs() == 0 ? null : call.decision().plan;
      long ruledMs =
          plan == null ? 0 : (long) Math.ceil(1000 * Math.min(plan.timeoutS, plan.attemptTimeoutS));
      return shorter(super.connectTimeoutMillis(), ruledMs);
    }

    /** A rule replaces Feign's default, but does not lengthen the application's choice. */
    @Override
    public int readTimeoutMillis() {
      int ownMs = super.readTimeoutMillis();
      return shorter(ownMs == USUAL_READ_MS && call.timeoutMs() > 0 ? 0 : ownMs, call.timeoutMs());
    }

    @Override
    public long connectTimeout() {
      return connectTimeoutMillis();
    }

    @Override
    public long readTimeout() {
      return readTimeoutMillis();
    }

    /** 0 stands for no limit. */
    private static int shorter(int ownMs, long ruledMs) {
      return ruledMs == 0 ? ownMs : (int) Math.min(ownMs > 0 ? ownMs : Integer.MAX_VALUE, ruledMs);
    }
  }
}
