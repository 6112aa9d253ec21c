/** Carries a request's context into other threads, and waits while a call is queued. */
package io.ssgovern.spring.threads;
