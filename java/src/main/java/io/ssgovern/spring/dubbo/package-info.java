/** Hooks into Dubbo 3's consumers and providers. */
package io.ssgovern.spring.dubbo;
