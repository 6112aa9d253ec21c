/** Hooks into both servers of Spring Cloud Gateway. */
package io.ssgovern.spring.gateways;
