package io.ssgovern.spring.dubbo;

import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.Filter;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;

/** Guards a call once Dubbo has chosen its provider. Public only because Dubbo creates it. */
@Activate(group = "consumer")
public final class DubboGuardFilter implements Filter {
  @Override
  public Result invoke(Invoker<?> provider, Invocation call) {
    DubboHook hook = DubboHook.current();
    return hook == null ? provider.invoke(call) : hook.call(provider, call);
  }
}
