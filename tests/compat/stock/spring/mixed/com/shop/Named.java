package com.shop;

/** The Dubbo interface of `stock`. */
public interface Named {
  String name();
}
