/** Hooks into RestTemplate, RestClient, WebClient and Feign. */
package io.ssgovern.spring.clients;
