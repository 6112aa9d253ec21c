package io.ssgovern.spring.gateways;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.Failures;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.servers.RefusalHandlers;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.UncheckedIOException;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.CompletionContext;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.RequestDataContext;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.client.loadbalancer.ResponseData;
import org.springframework.core.Ordered;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.function.ServerResponse;

/** Reports the outcomes of the Web MVC gateway's calls, and writes the answers of rules. */
final class MvcGatewayCalls
    implements LoadBalancerLifecycle<Object, Object, ServiceInstance>,
        HandlerExceptionResolver,
        Ordered {
  private final RefusalHandlers handlers;

  MvcGatewayCalls(Follower follower, RefusalHandlers handlers) {
    this.handlers = handlers;
    follower.features.add("spring-gateway");
  }

  /** Ahead of the application's exception handlers, because an answer is no error. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void onStart(Request<Object> request) {}

  @Override
  public void onStartRequest(Request<Object> request, Response<ServiceInstance> chosen) {}

  @Override
  public void onComplete(CompletionContext<Object, ServiceInstance, Object> outcome) {
    Request<Object> request = outcome.getLoadBalancerRequest();
    Object sent = request == null ? null : request.getContext();
    Endpoint.Chosen chosen =
        sent instanceof RequestDataContext
            ? Endpoint.Chosen.of(((RequestDataContext) sent).getClientRequest())
            : null;
    Attempts call = chosen == null ? null : chosen.attempts;
    if (call == null) {
      return;
    } else if (outcome.getThrowable() != null) {
      call.failed(Failures.kindOf(outcome.getThrowable()), false);
    } else if (outcome.getClientResponse() instanceof ServerResponse) {
      ServerResponse response = (ServerResponse) outcome.getClientResponse();
      call.answered(response.statusCode().value(), response.headers()::getFirst, false);
    } else if (outcome.getClientResponse() instanceof ResponseData) {
      ResponseData response = (ResponseData) outcome.getClientResponse();
      call.answered(response.getHttpStatus().value(), response.getHeaders()::getFirst, false);
    }
    call.end();
  }

  @Override
  public ModelAndView resolveException(
      HttpServletRequest request, HttpServletResponse response, Object handler, Exception failure) {
    Endpoint.Chosen chosen = (Endpoint.Chosen) request.getAttribute(Endpoint.Chosen.ATTRIBUTE);
    Answer answer = chosen == null || chosen.attempts == null ? null : chosen.attempts.substitute();
    if (answer == null || response.isCommitted()) {
      return null;
    }
    answer.headers.forEach(response::setHeader);
    Attempts call = chosen.attempts;
    CallRefusedException refused = handlers.exceptionFor(call.refusal(), call.service);
    if (handlers.handleInServlet(refused, request, response)) {
      return new ModelAndView();
    }
    response.setStatus(answer.status);
    try {
      response.getOutputStream().write(answer.body);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
    return new ModelAndView();
  }
}
