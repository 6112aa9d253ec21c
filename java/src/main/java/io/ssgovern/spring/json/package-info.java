/** Reads and writes JSON, so that the starter brings no library for it. */
package io.ssgovern.spring.json;
