/** Sends calls, traces, logs and meters to the collectors. */
package io.ssgovern.spring.reporting;
