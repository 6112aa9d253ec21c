package io.ssgovern.spring.clients;

import feign.Capability;
import feign.Client;
import feign.Response;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.threads.Current;
import java.io.IOException;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;

/** Counts Feign's calls to fixed addresses. Public, because Feign calls it by reflection. */
@ConditionalOnClass(name = {"feign.Request", "org.springframework.cloud.openfeign.FeignClient"})
public final class FeignOutside implements Capability {
  private final Follower follower;

  FeignOutside(Follower follower) {
    this.follower = follower;
  }

  @Override
  public Client enrich(Client client) {
    return (request, options) -> {
      OutsideCall call = new OutsideCall(follower, Current.context());
      try {
        Response response = client.execute(request, options);
        call.end(request.httpMethod().name(), request.url(), response.status(), null);
        return response;
      } catch (IOException | RuntimeException e) {
        call.end(request.httpMethod().name(), request.url(), 0, e);
        throw e;
      }
    };
  }
}
