/** The rules as the nodes send them, and how they match a call. */
package io.ssgovern.spring.rules;
