package example;

import java.util.concurrent.locks.LockSupport;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.RpcException;

/** A provider or a consumer. Nacos is their registry, configuration centre and metadata centre. */
public class Dubbo {
    public static void main(String[] args) throws InterruptedException {
        String role = args[0];
        ApplicationConfig application = new ApplicationConfig("greeter-" + role);
        application.setQosEnable(false);
        String servers = System.getenv().getOrDefault("NACOS_ADDR", "127.0.0.1:8848");
        DubboBootstrap dubbo = DubboBootstrap.getInstance()
                .application(application)
                .registry(new RegistryConfig("nacos://" + servers.replaceFirst(",", "?backup=")));
        if (role.equals("provider")) {
            provide(dubbo, Integer.parseInt(System.getenv().getOrDefault("PORT", "8034")));
        } else if (role.equals("tally")) {
            Tally.run(dubbo);
        } else {
            consume(dubbo);
        }
    }

    static void provide(DubboBootstrap dubbo, int port) {
        ServiceConfig<Greeter> service = new ServiceConfig<>();
        service.setInterface(Greeter.class);
        service.setRef(name -> {
            if (name.equals("sleeper")) {
                LockSupport.parkNanos(300_000_000);
            }
            return "hello " + name + " from port " + port;
        });
        service.setWarmup(0); // Otherwise a new provider gets few calls in its first ten minutes.
        dubbo.protocol(new ProtocolConfig("dubbo", port)).service(service).start().await();
    }

    static void consume(DubboBootstrap dubbo) throws InterruptedException {
        ReferenceConfig<Greeter> reference = new ReferenceConfig<>();
        reference.setInterface(Greeter.class);
        reference.setCheck(false);
        dubbo.reference(reference).start();
        while (true) {
            try {
                System.out.println("greeter: " + reference.get().greet("world"));
            } catch (RpcException error) {
                System.out.println("greeter: no provider");
            }
            Thread.sleep(1000);
        }
    }
}
