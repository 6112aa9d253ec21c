/** Reads the starter's settings, and has the conditions that choose its hooks. */
package io.ssgovern.spring.settings;
