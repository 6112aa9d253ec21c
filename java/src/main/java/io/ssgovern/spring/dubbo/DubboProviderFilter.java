package io.ssgovern.spring.dubbo;

import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.Filter;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;

/** Reads the lane ahead of the application's filters. Public only because Dubbo creates it. */
@Activate(group = "provider", order = -100)
public final class DubboProviderFilter implements Filter {
  @Override
  public Result invoke(Invoker<?> provider, Invocation request) {
    DubboHook hook = DubboHook.current();
    return hook == null ? provider.invoke(request) : hook.serve(provider, request);
  }
}
