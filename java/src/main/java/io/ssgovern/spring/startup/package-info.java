/** Checks and derives settings before any bean exists. */
package io.ssgovern.spring.startup;
