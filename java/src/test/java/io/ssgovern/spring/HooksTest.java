package io.ssgovern.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.clients.Statuses;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.settings.SettingWarnings;
import io.ssgovern.spring.startup.StartupFailureAnalyzer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.diagnostics.FailureAnalysis;
import org.springframework.boot.test.context.runner.ReactiveWebApplicationContextRunner;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.loadbalancer.DefaultResponse;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.route.Route;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.context.ApplicationContext;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.mock.http.server.reactive.MockServerHttpRequest;
import org.springframework.mock.web.server.MockServerWebExchange;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Each hook, as its auto-configuration creates it, obeys the rules that a node sends. */
@Timeout(120)
class HooksTest {
  private final FakeNode node = new FakeNode(1, "127.0.0.1", 0);
  private final ReactiveWebApplicationContextRunner application =
      new ReactiveWebApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(SsGovernAutoConfiguration.class))
          .withPropertyValues(
              "ssgovern.server=127.0.0.1:" + node.port(),
              "ssgovern.cache-dir=",
              "ssgovern.report.enabled=false",
              "spring.application.name=web");

  @AfterEach
  void stop() {
    node.close();
  }

  /** Returns the status with which the application's filter ends a request. */
  private static int statusOf(ApplicationContext context, String path) {
    MockServerWebExchange exchange = MockServerWebExchange.from(MockServerHttpRequest.get(path));
    WebFilterChain handler =
        served -> Mono.fromRunnable(() -> served.getResponse().setRawStatusCode(204));
    context.getBean("ssGovernWebFluxHook", WebFilter.class).filter(exchange, handler).block();
    return Statuses.reader(ServerHttpResponse.class, "getRawStatusCode", "getStatusCode")
        .applyAsInt(exchange.getResponse());
  }

  @Test
  void theServersHookRefusesWhatExceedsItsLimit() {
    application.run(
        context -> {
          Object answer = Json.object("status", 429, "headers", Json.object(), "body", "");
          Object rate = Json.object("calls", 1, "burst", 1, "per_s", 86_400);
          Object limit =
              Json.object(
                  "id", "web.limit#1", "at", "callee", "rate", rate, "wait_s", 0, "answer", answer);
          Object rules = Json.object("limits", Collections.singletonList(limit));
          Object own =
              Json.object("service", "web", "own", true, "tag", "scripted", "rules", rules);
          node.script.add(Json.object("services", Collections.singletonList(own)));
          Fixture.waitUntil(context.getBean(Follower.class).own.callee().guard::hasLimits);
          assertEquals(204, statusOf(context, "/"));
          assertEquals(429, statusOf(context, "/"));
        });
  }

  /** Regression: with Spring Security on Boot 3.3.5, a mutated request's headers are read-only. */
  @Test
  void theGatewaysHookAddsHeadersWithoutMutatingTheRequest() {
    ServerHttpRequest frozen =
        new ServerHttpRequestDecorator(
            MockServerHttpRequest.get("/").header("service-lane", "claimed").build()) {
          @Override
          public ServerHttpRequest.Builder mutate() {
            throw new UnsupportedOperationException();
          }
        };
    ServerWebExchange exchange =
        MockServerWebExchange.from(MockServerHttpRequest.get("/")).mutate().request(frozen).build();
    Target.Instance instance =
        new Target.Instance("i", "127.0.0.1", 1, 1, true, "", Collections.emptyMap());
    Endpoint chosen =
        new Endpoint("orders", instance, Collections.singletonMap("service-lane", "gray"));
    exchange
        .getAttributes()
        .put(
            ServerWebExchangeUtils.GATEWAY_LOADBALANCER_RESPONSE_ATTR, new DefaultResponse(chosen));
    List<String> lanes = new ArrayList<>();
    GatewayFilterChain rest =
        sent ->
            Mono.fromRunnable(
                () ->
                    lanes.addAll(
                        Balancer.valuesOf(sent.getRequest().getHeaders(), "service-lane")));
    application.run(
        context ->
            context
                .getBean("ssGovernGatewayHook", GlobalFilter.class)
                .filter(exchange, rest)
                .block());
    assertEquals(Collections.singletonList("gray"), lanes);
  }

  private static void route(ApplicationContext context, String uri, GatewayFilterChain rest) {
    ServerWebExchange exchange = MockServerWebExchange.from(MockServerHttpRequest.get("/"));
    Route route = Route.async().id("r").uri(uri).predicate(any -> true).build();
    exchange.getAttributes().put(ServerWebExchangeUtils.GATEWAY_ROUTE_ATTR, route);
    context.getBean("ssGovernGatewayHook", GlobalFilter.class).filter(exchange, rest).block();
  }

  @Test
  void routeWhoseBalancerWasDeletedFails() {
    application.run(
        context -> {
          route(context, "no://op", sent -> Mono.empty());
          route(context, "grayLb://orders", sent -> sent.getResponse().setComplete());
          ResponseStatusException failure =
              assertThrows(
                  ResponseStatusException.class,
                  () -> route(context, "grayLb://orders", sent -> Mono.empty()));
          assertEquals(
              "the route r forwards nothing, because no filter handles grayLb://;"
                  + " write its uri as lb://orders",
              failure.getReason());
        });
  }

  @Test
  void routesWithTheirOwnBalancerAreReported() {
    application.run(
        context -> {
          // A mere look-up is no call that could bypass the rules.
          context.getBean(DiscoveryClient.class).getInstances("stock");
          for (String uri : new String[] {"http://fixed", "grayLb://orders"}) {
            route(
                context,
                uri,
                sent -> Mono.fromRunnable(() -> ServerWebExchangeUtils.setAlreadyRouted(sent)));
          }
          Fixture.waitUntil(() -> node.features().contains("beside:GlobalFilter:orders"));
          assertFalse(node.features().contains("beside:GlobalFilter:fixed"));
          assertFalse(node.features().toString().contains(":stock"));
        });
  }

  @ParameterizedTest
  @ValueSource(strings = {"mode=basic", "mode=ful", "timeouts-and-retries=false"})
  void settingThatWouldIgnoreRulesStopsTheStartWithTheUpgradeStep(String setting) {
    application
        .withPropertyValues("ssgovern." + setting)
        .run(
            context -> {
              FailureAnalysis analysis =
                  new StartupFailureAnalyzer().analyze(context.getStartupFailure());
              assertThat(analysis.getDescription()).contains("ssgovern." + setting);
              assertThat(analysis.getAction()).contains("ss-govern doctor", "remove this setting");
            });
  }

  @Test
  void settingsThatAskForEveryRuleAreAcceptedWithoutWarning() {
    application
        .withPropertyValues("ssgovern.mode=FULL", "ssgovern.timeouts-and-retries=true")
        .run(
            context -> {
              assertThat(context).hasNotFailed();
              assertThat(SettingWarnings.warnings(context.getEnvironment())).isEmpty();
            });
  }
}
