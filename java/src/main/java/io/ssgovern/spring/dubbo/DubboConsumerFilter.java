package io.ssgovern.spring.dubbo;

import org.apache.dubbo.common.extension.Activate;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;
import org.apache.dubbo.rpc.cluster.filter.ClusterFilter;

/** Passes the lane on before Dubbo chooses a provider. Public only because Dubbo creates it. */
@Activate(group = "consumer")
public final class DubboConsumerFilter implements ClusterFilter {
  @Override
  public Result invoke(Invoker<?> consumer, Invocation call) {
    DubboHook hook = DubboHook.current();
    if (hook != null) {
      hook.send(consumer, call);
    }
    return consumer.invoke(call);
  }
}
