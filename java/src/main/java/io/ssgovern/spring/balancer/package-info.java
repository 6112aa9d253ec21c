/** Spring Cloud LoadBalancer's choice of an instance, which every HTTP client uses. */
package io.ssgovern.spring.balancer;
