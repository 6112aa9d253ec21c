package example;

import java.util.Map;
import java.util.TreeMap;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.RpcContext;
import org.apache.dubbo.rpc.RpcException;

/** A consumer that prints where several kinds of calls end, to show the effect of rules. */
class Tally {
    static void run(DubboBootstrap dubbo) throws InterruptedException {
        ReferenceConfig<Greeter> reference = new ReferenceConfig<>();
        reference.setInterface(Greeter.class);
        reference.setCheck(false);
        dubbo.reference(reference).start();
        Greeter greeter = reference.get();
        while (true) {
            System.out.println("plain: " + tally(greeter, "world", Map.of(), 100));
            System.out.println("tester: " + tally(greeter, "world", Map.of("x-user", "qa-1"), 20));
            System.out.println("gray: " + tally(greeter, "world", Map.of("dubbo.tag", "gray"), 20));
            System.out.println("slow: " + tally(greeter, "sleeper", Map.of(), 1));
            Thread.sleep(1000);
        }
    }

    /** Counts calls by the port that answered, or by the kind of failure. */
    static Map<String, Integer> tally(
            Greeter greeter, String name, Map<String, String> attachments, int calls) {
        Map<String, Integer> counts = new TreeMap<>();
        for (int i = 0; i < calls; i++) {
            attachments.forEach(RpcContext.getClientAttachment()::setAttachment);
            String outcome;
            try {
                outcome = greeter.greet(name).replaceAll("\\D", "");
            } catch (RpcException error) {
                outcome = error.isTimeout() ? "timeout" : "rejected";
            }
            RpcContext.getClientAttachment().clearAttachments();
            counts.merge(outcome, 1, Integer::sum);
        }
        return counts;
    }
}
