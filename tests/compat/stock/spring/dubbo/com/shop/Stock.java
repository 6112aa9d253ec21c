package com.shop;

/** The application's Dubbo service. */
public interface Stock {
  String host();

  /** Returns the id of the global transaction in which the call arrived. */
  String transaction();
}
