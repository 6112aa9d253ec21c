/** Runs the methods that have {@code @Guarded} through a guard. */
package io.ssgovern.spring.methods;
