package io.ssgovern.spring.clients;

import feign.Capability;
import feign.Client;
import feign.Response;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.threads.CallContextHolder;
import java.io.IOException;

/** Counts Feign's calls to fixed addresses. Public, because Feign calls it by reflection. */
public final class FeignExternalCalls implements Capability {
  private final Follower follower;

  public FeignExternalCalls(Follower follower) {
    this.follower = follower;
  }

  @Override
  public Client enrich(Client client) {
    return (request, options) -> {
      ExternalCall call = new ExternalCall(follower, CallContextHolder.context());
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
