/**
 * Imports configuration items, and refreshes the beans when one changes. Start at ItemLoader and
 * ItemRefresher.
 */
package io.ssgovern.spring.config;
