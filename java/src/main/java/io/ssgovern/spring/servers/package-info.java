/** Hooks into servlet containers and WebFlux, where requests arrive. */
package io.ssgovern.spring.servers;
