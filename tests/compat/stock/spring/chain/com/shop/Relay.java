package com.shop;

/** The Dubbo hop of the chain. */
public interface Relay {
  String pass(String held);

  /** Returns the id of the global transaction in which the call arrived. */
  String transaction();
}
