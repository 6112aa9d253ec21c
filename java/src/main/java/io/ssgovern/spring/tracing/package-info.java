/** Continues the traces of OpenTelemetry's agent and of Micrometer Tracing. */
package io.ssgovern.spring.tracing;
