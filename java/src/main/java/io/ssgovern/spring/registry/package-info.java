/** Registers and drains this process, and implements Spring Cloud's discovery client. */
package io.ssgovern.spring.registry;
