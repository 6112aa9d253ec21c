package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.threads.CallableLanes;
import io.ssgovern.spring.threads.Current;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.util.Collections;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.core.annotation.Order;

/** Reads the lane of a servlet request. */
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@Order(ServerHook.EARLY)
final class ServletHook extends ServerHook implements Filter {
  ServletHook(Follower follower, Registrar registrar, SsGovernProperties settings) {
    super(follower, registrar, settings);
  }

  @Override
  public void doFilter(ServletRequest plain, ServletResponse response, FilterChain chain)
      throws ServletException, IOException {
    HttpServletRequest request = (HttpServletRequest) plain;
    Facts.Message message =
        new Facts.Message(
            request.getMethod(),
            Facts.unquote(request.getRequestURI()),
            request.getQueryString(),
            request.getRemoteAddr(),
            name -> Collections.list(request.getHeaders(name)));
    CallContext before = Current.swap(CallableLanes.follow(request, admit(message)));
    try {
      chain.doFilter(request, response);
    } finally {
      Current.swap(before);
    }
  }
}
