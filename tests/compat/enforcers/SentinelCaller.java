import com.alibaba.csp.sentinel.Entry;
import com.alibaba.csp.sentinel.EntryType;
import com.alibaba.csp.sentinel.SphU;
import com.alibaba.csp.sentinel.Tracer;
import com.alibaba.csp.sentinel.datasource.nacos.NacosDataSource;
import com.alibaba.csp.sentinel.property.SentinelProperty;
import com.alibaba.csp.sentinel.slots.block.BlockException;
import com.alibaba.csp.sentinel.slots.block.degrade.DegradeRule;
import com.alibaba.csp.sentinel.slots.block.degrade.DegradeRuleManager;
import com.alibaba.csp.sentinel.slots.block.flow.FlowRule;
import com.alibaba.csp.sentinel.slots.block.flow.FlowRuleManager;
import com.alibaba.csp.sentinel.slots.block.flow.param.ParamFlowRule;
import com.alibaba.csp.sentinel.slots.block.flow.param.ParamFlowRuleManager;
import com.alibaba.fastjson.JSON;
import java.util.List;

/** Guards each call as a resource with its service's name. Arguments: PORT NACOS. */
public class SentinelCaller {
  public static void main(String[] arguments) throws Exception {
    String nacos = arguments[1];
    FlowRuleManager.register2Property(rules(nacos, "flow", FlowRule.class));
    DegradeRuleManager.register2Property(rules(nacos, "degrade", DegradeRule.class));
    ParamFlowRuleManager.register2Property(rules(nacos, "param-flow", ParamFlowRule.class));
    Relay.serve(
        arguments[0],
        headers -> {
          String service = headers.getFirst("x-trial");
          String call = headers.getFirst("x-call");
          try (Entry entry = SphU.entry(service)) {
            SphU.entry(service + " by header:x-call", EntryType.OUT, 1, call).exit(1, call);
            String reply = Relay.forward(headers.getFirst("x-port"), service, call);
            if (reply.startsWith("5")) {
              Tracer.traceEntry(new IllegalStateException(reply), entry);
            }
            return reply;
          } catch (BlockException blocked) {
            return "429 blocked";
          }
        });
  }

  static <T> SentinelProperty<List<T>> rules(String nacos, String type, Class<T> rule) {
    String item = "web-" + type + "-rules";
    return new NacosDataSource<>(nacos, "SENTINEL_GROUP", item, text -> JSON.parseArray(text, rule))
        .getProperty();
  }
}
