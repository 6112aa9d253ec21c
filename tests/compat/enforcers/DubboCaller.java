import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.RpcContext;
import org.apache.dubbo.rpc.RpcException;
import org.apache.dubbo.rpc.service.GenericService;

/**
 * A consumer of the interfaces p.SERVICE, and providers that pass the calls on. The test registers
 * those under each application. Arguments: PORT NACOS PROVIDER_PORT:INSTANCE_PORT...
 */
public class DubboCaller {
  static final Map<Integer, String> INSTANCES = new HashMap<>();

  public static void main(String[] arguments) throws Exception {
    RegistryConfig registry = new RegistryConfig("nacos://" + arguments[1]);
    registry.setUseAsMetadataCenter(false);
    DubboBootstrap dubbo = DubboBootstrap.getInstance().application(application());
    for (int i = 2; i < arguments.length; i++) {
      String[] ports = arguments[i].split(":");
      ProtocolConfig protocol = new ProtocolConfig("dubbo", Integer.parseInt(ports[0]));
      protocol.setId(ports[0]);
      dubbo.protocol(protocol);
      INSTANCES.put(protocol.getPort(), ports[1]);
    }
    dubbo.registry(registry).start();
    Map<String, GenericService> references = new ConcurrentHashMap<>();
    Relay.serve(
        arguments[0],
        headers -> {
          String service = headers.getFirst("x-trial");
          GenericService reference = references.computeIfAbsent(service, DubboCaller::refer);
          RpcContext.getClientAttachment().setAttachment("x-user", headers.getFirst("x-user"));
          if (headers.containsKey("baggage")) {
            RpcContext.getClientAttachment().setAttachment("dubbo.tag", service);
          }
          String[] types = {"java.lang.String", "java.lang.String"};
          try {
            return (String)
                reference.$invoke("Get", types, new Object[] {service, headers.getFirst("x-call")});
          } catch (RpcException error) {
            return "502 " + error.getMessage();
          } finally {
            RpcContext.getClientAttachment().clearAttachments();
          }
        });
  }

  static ApplicationConfig application() {
    ApplicationConfig application = new ApplicationConfig("web");
    application.setQosEnable(false);
    application.setEnableFileCache(false);
    application.setRegisterMode("interface");
    return application;
  }

  static synchronized GenericService refer(String service) {
    provide("p." + service);
    ReferenceConfig<GenericService> reference = new ReferenceConfig<>();
    reference.setInterface("p." + service);
    reference.setGeneric("true");
    reference.setScope("remote");
    reference.setCheck(false);
    reference.setTimeout(20_000);
    reference.setParameters(new HashMap<>(Map.of("zone", "near")));
    return reference.get();
  }

  static void provide(String name) {
    ServiceConfig<GenericService> service = new ServiceConfig<>();
    service.setInterface(name);
    service.setScope("remote");
    service.setRegistry(new RegistryConfig(RegistryConfig.NO_AVAILABLE));
    service.setRef(
        (method, types, values) -> {
          String port = INSTANCES.get(RpcContext.getServiceContext().getLocalPort());
          return Relay.forward(port, values[0], values[1]);
        });
    service.export();
  }
}
