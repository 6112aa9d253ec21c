/** Counts, spans and log lines, from a call's end until they are sent. */
package io.ssgovern.spring.records;
