/**
 * The starter's public interface, and the auto-configurations by which Spring loads it.
 *
 * <p>Applications use {@link io.ssgovern.spring.Guarded}, {@link io.ssgovern.spring.CallFallback},
 * {@link io.ssgovern.spring.CallRefusedException}, {@link io.ssgovern.spring.DefaultFeignFallback},
 * {@link io.ssgovern.spring.ItemChangedEvent}, {@link io.ssgovern.spring.Lanes}, {@link
 * io.ssgovern.spring.LeaderOnly}, {@link io.ssgovern.spring.Leadership}, {@link
 * io.ssgovern.spring.LimitKey} and {@link io.ssgovern.spring.SsGovernProperties}. The packages
 * below this one are internal. Each uses only the packages before it in this list, which
 * ArchitectureTest enforces:
 *
 * <ol>
 *   <li>The core, without Spring: json, runtime, rules, limits, breakers, records, calls.
 *   <li>Support: internals, settings, threads.
 *   <li>Spring Cloud's services: nodes, balancer, tracing, registry, election.
 *   <li>Hooks: clients, servers, gateways, dubbo, methods, messages, sentinel, databases,
 *       reporting, config.
 *   <li>The application's view: actuator, startup, and the auto-configurations in this package.
 * </ol>
 */
package io.ssgovern.spring;
