import java.util.TreeSet;
import org.apache.dubbo.config.*;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

/** Echo provider|consumer APPLICATION VERSION DUBBO_PORT REGISTRY. A provider binds all interfaces. */
public class Echo {
    public interface Ping { int port(); }

    public static void main(String[] args) throws Exception {
        int port = Integer.parseInt(args[3]);
        ApplicationConfig application = new ApplicationConfig(args[1]);
        application.setQosEnable(false);
        application.setLogger("slf4j");
        RegistryConfig registry = new RegistryConfig(args[4]);
        registry.setTimeout(60000);
        DubboBootstrap dubbo = DubboBootstrap.getInstance().application(application).registry(registry);
        if (args[0].equals("provider")) {
            ServiceConfig<Ping> service = new ServiceConfig<>();
            service.setInterface(Ping.class);
            service.setVersion(args[2]);
            service.setRef(() -> port);
            dubbo.protocol(new ProtocolConfig("dubbo", port)).service(service).start();
            Thread.sleep(Long.MAX_VALUE);
        }
        ReferenceConfig<Ping> reference = new ReferenceConfig<>();
        reference.setInterface(Ping.class);
        reference.setVersion(args[2]);
        reference.setCheck(false);
        reference.setTimeout(20000);
        reference.setRetries(0);
        reference.setLoadbalance("roundrobin");
        dubbo.reference(reference).start();
        for (;; Thread.sleep(500)) {
            TreeSet<String> reached = new TreeSet<>();
            for (int call = 0; call < 6; call++) {
                try {
                    reached.add("" + reference.get().port());
                } catch (RuntimeException error) {
                    reached.add("failed");
                }
            }
            System.out.println("reached: " + String.join(" ", reached));
        }
    }
}
