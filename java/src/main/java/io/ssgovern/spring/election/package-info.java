/** Elects the service's leader, and runs the methods with {@code LeaderOnly} only there. */
package io.ssgovern.spring.election;
