/** The only package that opens private members of other classes. */
package io.ssgovern.spring.internals;
