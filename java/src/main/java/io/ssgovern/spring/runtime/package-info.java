/** The clock, random numbers, log and threads, which the core receives from outside. */
package io.ssgovern.spring.runtime;
