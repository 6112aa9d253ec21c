package io.ssgovern.spring.runtime;

import java.util.concurrent.ThreadFactory;

/** Creates the starter's threads, which never keep a process alive. */
public final class Daemons {
  private Daemons() {}

  /** Returns a factory whose threads all have this name. */
  public static ThreadFactory named(String name) {
    return work -> {
      Thread thread = new Thread(work, name);
      thread.setDaemon(true);
      // Tomcat reports a leak for each thread that has inherited its class loader.
      thread.setContextClassLoader(Daemons.class.getClassLoader());
      return thread;
    };
  }
}
