package io.ssgovern.spring.registry;

import java.util.Locale;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.client.serviceregistry.ServiceRegistry;

/** Lets the application and {@code /actuator/serviceregistry} take this process in and out. */
public final class OwnRegistry implements ServiceRegistry<Registration> {
  private final Registrar registrar;

  public OwnRegistry(Registrar registrar) {
    this.registrar = registrar;
  }

  @Override
  public void register(Registration registration) {
    registrarOf(registration).join();
  }

  @Override
  public void deregister(Registration registration) {
    registrarOf(registration).leave();
  }

  @Override
  public void setStatus(Registration registration, String status) {
    switch (status.toUpperCase(Locale.ROOT)) {
      case "UP":
      case "CANCEL_OVERRIDE":
        register(registration);
        break;
      case "DOWN":
      case "OUT_OF_SERVICE":
        deregister(registration);
        break;
      default:
        throw new IllegalArgumentException("the status must be UP, DOWN or OUT_OF_SERVICE");
    }
  }

  @Override
  @SuppressWarnings("unchecked") // as in Spring's interface
  public <T> T getStatus(Registration registration) {
    return (T) (registrarOf(registration).isWanted() ? "UP" : "DOWN");
  }

  /** The registrar has left before Spring closes any bean. */
  @Override
  public void close() {}

  private Registrar registrarOf(Registration registration) {
    if (registration != registrar.instance) {
      throw new IllegalArgumentException(
          "the starter registers only its own Registration bean; use the HTTP API for others");
    }
    return registrar;
  }
}
