package io.ssgovern.spring;

import feign.Request;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.lang.reflect.Method;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.LoadBalancerRequestTransformer;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.client.loadbalancer.reactive.LoadBalancerClientRequestTransformer;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.ReactiveLoadBalancerClientFilter;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.cloud.openfeign.loadbalancer.LoadBalancerFeignRequestTransformer;
import org.springframework.context.annotation.ImportSelector;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.WebRequest;
import org.springframework.web.context.request.async.CallableProcessingInterceptor;
import org.springframework.web.context.request.async.WebAsyncManager;
import org.springframework.web.context.request.async.WebAsyncUtils;
import org.springframework.web.reactive.function.client.ClientRequest;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Reads the lane where requests arrive, and adds the balancer's headers where calls leave. */
final class LibraryHooks implements ImportSelector {
  /** Ahead of security and of the application's filters, which may make calls. */
  private static final int EARLY = Ordered.HIGHEST_PRECEDENCE + 10;

  private static final String SINCE_SPRING_6 = "org.springframework.aot.AotDetector";

  /** By name, because Spring 7 loads every class that an Import names, whatever its condition. */
  @Override
  public String[] selectImports(AnnotationMetadata importer) {
    String servlets = ClassUtils.isPresent(SINCE_SPRING_6, null) ? "Servlets" : "JavaxServlets";
    return Stream.of(servlets, "WebFlux", "RestClients", "WebClients", "FeignClients", "Gateway")
        .map(each -> LibraryHooks.class.getName() + "$" + each)
        .toArray(String[]::new);
  }

  /** Where requests arrive. */
  abstract static class Entrance {
    private final Follower follower;
    private final boolean trustsLane;

    Entrance(Follower follower, SsGovernProperties settings) {
      this.follower = follower;
      this.trustsLane = settings.trustLane();
    }

    CallContext admit(Facts.Message request) {
      return follower.own.now().admit(follower.caller, request, trustsLane, Balancer.RANDOM);
    }
  }

  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @Order(EARLY)
  static final class Servlets extends Entrance implements Filter {
    Servlets(Follower follower, SsGovernProperties settings) {
      super(follower, settings);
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
      CallContext before = Lanes.swap(Callables.follow(request, admit(message)));
      try {
        chain.doFilter(request, response);
      } finally {
        Lanes.swap(before);
      }
    }
  }

  /** The same for Spring 5. */
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @Order(EARLY)
  static final class JavaxServlets extends Entrance implements javax.servlet.Filter {
    JavaxServlets(Follower follower, SsGovernProperties settings) {
      super(follower, settings);
    }

    @Override
    public void doFilter(
        javax.servlet.ServletRequest plain,
        javax.servlet.ServletResponse response,
        javax.servlet.FilterChain chain)
        throws javax.servlet.ServletException, IOException {
      javax.servlet.http.HttpServletRequest request = (javax.servlet.http.HttpServletRequest) plain;
      Facts.Message message =
          new Facts.Message(
              request.getMethod(),
              Facts.unquote(request.getRequestURI()),
              request.getQueryString(),
              request.getRemoteAddr(),
              name -> Collections.list(request.getHeaders(name)));
      CallContext before = Lanes.swap(Callables.follow(request, admit(message)));
      try {
        chain.doFilter(request, response);
      } finally {
        Lanes.swap(before);
      }
    }
  }

  /** For a controller's Callable or StreamingResponseBody, whichever executor runs it. */
  static final class Callables implements CallableProcessingInterceptor {
    /** Its parameter is the servlet request of javax in Spring 5, and of jakarta later. */
    private static final Method MANAGER_OF =
        Stream.of(WebAsyncUtils.class.getMethods())
            .filter(each -> "getAsyncManager".equals(each.getName()))
            .filter(each -> each.getParameterTypes()[0] != WebRequest.class)
            .findFirst()
            .get();

    private final CallContext context;

    private Callables(CallContext context) {
      this.context = context;
    }

    static CallContext follow(Object request, CallContext context) {
      ((WebAsyncManager) ReflectionUtils.invokeMethod(MANAGER_OF, null, request))
          .registerCallableInterceptor(Callables.class, new Callables(context));
      return context;
    }

    @Override
    public <T> void preProcess(NativeWebRequest request, Callable<T> task) {
      Lanes.swap(context);
    }

    @Override
    public <T> void postProcess(NativeWebRequest request, Callable<T> task, Object result) {
      Lanes.swap(null);
    }
  }

  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
  @Order(EARLY)
  static final class WebFlux extends Entrance implements WebFilter {
    WebFlux(Follower follower, SsGovernProperties settings) {
      super(follower, settings);
    }

    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
      ServerHttpRequest request = exchange.getRequest();
      InetSocketAddress peer = request.getRemoteAddress();
      Facts.Message message =
          new Facts.Message(
              request.getMethod() == null ? "" : request.getMethod().name(),
              request.getURI().getPath(),
              request.getURI().getRawQuery(),
              peer == null ? "" : peer.getHostString(),
              name -> Balancer.valuesOf(request.getHeaders(), name));
      CallContext context = admit(message);
      return chain.filter(exchange).contextWrite(each -> each.put(CallContext.class, context));
    }
  }

  @ConditionalOnClass(name = "org.springframework.web.client.RestTemplate")
  static final class RestClients implements LoadBalancerRequestTransformer {
    @Override
    public HttpRequest transformRequest(HttpRequest request, ServiceInstance instance) {
      Endpoint.headersOf(instance).forEach(request.getHeaders()::set);
      return request;
    }
  }

  @ConditionalOnClass(name = "org.springframework.web.reactive.function.client.WebClient")
  static final class WebClients implements LoadBalancerClientRequestTransformer {
    @Override
    public ClientRequest transformRequest(ClientRequest request, ServiceInstance instance) {
      Map<String, String> added = Endpoint.headersOf(instance);
      return ClientRequest.from(request).headers(headers -> added.forEach(headers::set)).build();
    }
  }

  @ConditionalOnClass(name = {"feign.Request", "org.springframework.cloud.openfeign.FeignClient"})
  static final class FeignClients implements LoadBalancerFeignRequestTransformer {
    @Override
    public Request transformRequest(Request old, ServiceInstance instance) {
      Map<String, Collection<String>> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
      headers.putAll(old.headers());
      Endpoint.headersOf(instance)
          .forEach((name, value) -> headers.put(name, Collections.singletonList(value)));
      return Request.create(
          old.httpMethod(), old.url(), headers, old.body(), old.charset(), old.requestTemplate());
    }
  }

  @ConditionalOnClass(name = "org.springframework.cloud.gateway.filter.GlobalFilter")
  static final class Gateway implements GlobalFilter, Ordered {
    /** A gateway forwards all headers, so a request's own claims must be taken out. */
    private static final List<String> REPLACED =
        Arrays.asList("baggage", "service-lane", "ssg-caller", "ssg-labels");

    @Override
    public int getOrder() {
      return ReactiveLoadBalancerClientFilter.LOAD_BALANCER_CLIENT_FILTER_ORDER + 1;
    }

    @Override
    public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
      Response<ServiceInstance> chosen =
          exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_LOADBALANCER_RESPONSE_ATTR);
      if (chosen == null || !(chosen.getServer() instanceof Endpoint)) {
        return chain.filter(exchange);
      }
      Map<String, String> added = Endpoint.headersOf(chosen.getServer());
      return chain.filter(
          exchange.mutate().request(each -> each.headers(all -> replace(all, added))).build());
    }

    /** HttpHeaders.remove differs between Spring 6 and 7, so the headers are written anew. */
    private static void replace(HttpHeaders headers, Map<String, String> added) {
      Map<String, List<String>> kept = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
      headers.forEach((name, values) -> kept.put(name, new ArrayList<>(values)));
      REPLACED.forEach(kept::remove);
      headers.clear();
      kept.forEach((name, values) -> values.forEach(value -> headers.add(name, value)));
      added.forEach(headers::set);
    }
  }
}
