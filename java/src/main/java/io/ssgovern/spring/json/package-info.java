/**
 * Reads and writes JSON. Applications differ in their JSON library, so the jar contains its own
 * copy of jackson-core under another package name.
 */
package io.ssgovern.spring.json;
