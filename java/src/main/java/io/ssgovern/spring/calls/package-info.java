/**
 * Decides one call: lane, switch, limits, breakers, instance, timeout and retry. Start at {@link
 * io.ssgovern.spring.calls.Guard} and {@link io.ssgovern.spring.calls.Attempts}.
 */
package io.ssgovern.spring.calls;
