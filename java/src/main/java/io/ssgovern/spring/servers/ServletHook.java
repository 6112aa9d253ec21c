package io.ssgovern.spring.servers;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.threads.CallContextHolder;
import io.ssgovern.spring.threads.CallableLanes;
import io.ssgovern.spring.threads.Waits;
import jakarta.servlet.AsyncEvent;
import jakarta.servlet.AsyncListener;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Collections;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;

/** Applies lanes and limits to a servlet request, and counts it. */
@Order(ServerHook.EARLY)
final class ServletHook extends HttpHook implements Filter {
  ServletHook(
      Follower follower,
      Registrar registrar,
      Environment environment,
      RefusalHandlers handlers,
      FailurePolicy failures) {
    super(follower, registrar, environment, handlers, failures);
  }

  @Override
  public void doFilter(ServletRequest plain, ServletResponse plainResponse, FilterChain chain)
      throws ServletException, IOException {
    HttpServletRequest request = (HttpServletRequest) plain;
    Facts.Message message =
        new Facts.Message(
            request.getMethod(),
            Facts.unquote(request.getRequestURI()),
            request.getQueryString(),
            request.getRemoteAddr(),
            name ->
                request.getHeader(name) == null
                    ? Collections.emptyList()
                    : Collections.list(request.getHeaders(name)));
    HttpServletResponse response = (HttpServletResponse) plainResponse;
    IncomingRequest incoming =
        arrive(message, request.getContextPath(), ServletPreflight.isFree(request));
    request.setAttribute(IncomingRequest.ATTRIBUTE, incoming);
    markFailures(incoming, response::isCommitted, response::setHeader);
    Ending ending = new Ending(incoming, request, response);
    CallContext before = CallContextHolder.swap(CallableLanes.follow(request, incoming.context));
    try {
      if (incoming.guarded != null) {
        Waits.block(incoming.guarded);
      }
      if (incoming.refusal() == null) {
        chain.doFilter(request, response);
      } else {
        ServletPreflight.addCors(request, response, chain);
        refuse(incoming.refusal(), request, response);
      }
    } catch (ServletException | IOException | RuntimeException | Error e) {
      ending.readRoute();
      ending.fail(e);
      throw e;
    } finally {
      CallContextHolder.swap(before);
      ending.readRoute();
      if (request.isAsyncStarted()) {
        request.getAsyncContext().addListener(ending);
      } else {
        ending.end(response.getStatus());
      }
    }
  }

  private void refuse(Refusal refusal, HttpServletRequest request, HttpServletResponse response)
      throws IOException {
    Answer answer = refusal.response();
    answer.headers.forEach(response::setHeader);
    if (!handlers.handleInServlet(exceptionFor(refusal), request, response)) {
      response.setStatus(answer.status);
      response.getOutputStream().write(answer.body);
    }
  }

  /** An asynchronous request keeps its place until it completes, also after an error. */
  private static final class Ending implements AsyncListener {
    private final IncomingRequest incoming;
    private final HttpServletRequest request;
    private final HttpServletResponse response;
    private volatile String route;

    Ending(IncomingRequest incoming, HttpServletRequest request, HttpServletResponse response) {
      this.incoming = incoming;
      this.request = request;
      this.response = response;
    }

    /** Reads the route after the first dispatch, because that of an error page replaces it. */
    void readRoute() {
      route = routeOf(request.getContextPath(), request.getAttribute(SERVLET_PATTERN));
    }

    void fail(Throwable thrown) {
      incoming.raised(thrown);
      end(incoming.statusAfterException(response.isCommitted(), response.getStatus()));
    }

    void end(int status) {
      incoming.release();
      incoming.count(status, route);
    }

    @Override
    public void onComplete(AsyncEvent event) {
      end(response.getStatus());
    }

    @Override
    public void onStartAsync(AsyncEvent event) {
      event.getAsyncContext().addListener(this);
    }

    @Override
    public void onTimeout(AsyncEvent event) {}

    @Override
    public void onError(AsyncEvent event) {
      fail(event.getThrowable());
    }
  }
}
