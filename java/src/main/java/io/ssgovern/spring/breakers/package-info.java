/** Circuit breakers, for a service, a method or an instance. */
package io.ssgovern.spring.breakers;
