/** Shows the starter's state in an Actuator endpoint and in Micrometer's meters. */
package io.ssgovern.spring.actuator;
