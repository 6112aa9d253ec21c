package bench;

import com.alibaba.csp.sentinel.SphU;
import com.alibaba.csp.sentinel.slots.block.BlockException;
import com.alibaba.csp.sentinel.slots.block.RuleConstant;
import com.alibaba.csp.sentinel.slots.block.degrade.DegradeRule;
import com.alibaba.csp.sentinel.slots.block.degrade.DegradeRuleManager;
import com.alibaba.csp.sentinel.slots.block.flow.FlowRule;
import com.alibaba.csp.sentinel.slots.block.flow.FlowRuleManager;
import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.calls.KeySources;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.runtime.RealRuntime;
import java.util.List;
import java.util.Map;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** One successful call through a rate limit and a breaker, which all threads share. */
@State(Scope.Benchmark)
public class Guarding {
  private Guard guard;

  /** The property "rules" holds our two rules as a node sends them. */
  @Setup
  public void publishRules() {
    var keys = new KeySources(System.err::println);
    guard = new Guard("stock", Guard.Place.BLOCK, RealRuntime.INSTANCE, keys, null, circuit -> {});
    guard.configure(new Rules(Json.parse(System.getProperty("rules")), 0));
    if (guard.ruleIds().size() != 2) {
      throw new IllegalStateException("the rules in force are " + guard.ruleIds());
    }
    FlowRuleManager.loadRules(List.of(new FlowRule("stock").setCount(1e9)));
    DegradeRule breaker =
        new DegradeRule("stock")
            .setGrade(RuleConstant.DEGRADE_GRADE_EXCEPTION_RATIO)
            .setCount(0.5)
            .setTimeWindow(10);
    DegradeRuleManager.loadRules(List.of(breaker));
  }

  @Benchmark
  public void ours() {
    GuardedCall call = guard.begin(new Facts(Facts.Message.NONE, "shop", Map.of(), ""));
    if (call.refusal() != null) {
      throw new IllegalStateException("a call was refused");
    }
    call.end(200, null);
  }

  @Benchmark
  public void sentinel() throws BlockException {
    SphU.entry("stock").exit();
  }
}
