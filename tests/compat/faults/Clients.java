import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.config.listener.AbstractListener;
import com.netflix.appinfo.ApplicationInfoManager;
import com.netflix.appinfo.InstanceInfo;
import com.netflix.appinfo.MyDataCenterInstanceConfig;
import com.netflix.appinfo.providers.EurekaConfigBasedInstanceInfoProvider;
import com.netflix.discovery.DefaultEurekaClientConfig;
import com.netflix.discovery.DiscoveryClient;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.curator.x.discovery.details.InstanceSerializer;
import org.apache.curator.x.discovery.details.JsonInstanceSerializer;
import org.apache.zookeeper.CreateMode;

/** A writer and a reader each of Nacos, Eureka and ZooKeeper. See fault_reports.py for the output. */
public class Clients {
  static final String HOST = System.getenv("HOST");
  static final String GROUP = "DEFAULT_GROUP";

  public static void main(String[] arguments) throws Exception {
    for (String role : new String[] {"writer", "reader"}) {
      nacos("nacos-java " + role, role.equals("writer"));
      eureka("eureka " + role, role.equals("writer"));
      zooKeeper("zookeeper " + role, role.equals("writer"));
    }
  }

  static String nodes(String form) {
    return Stream.of(System.getenv("NODES").split(","))
        .map(form::formatted)
        .collect(Collectors.joining(","));
  }

  static void repeat(String prefix, int pauseMs, Callable<Object> step) {
    Runnable report =
        () -> {
          try {
            System.out.println(prefix + " " + step.call());
          } catch (Exception e) {
            System.out.println(prefix + " false");
            System.err.println(e);
          }
        };
    Executors.newSingleThreadScheduledExecutor()
        .scheduleWithFixedDelay(report, 0, pauseMs, TimeUnit.MILLISECONDS);
  }

  static void nacos(String name, boolean writes) throws Exception {
    var naming = NacosFactory.createNamingService(nodes("%s:8848"));
    var config = NacosFactory.createConfigService(nodes("%s:8848"));
    config.addListener(
        "orders.properties",
        GROUP,
        new AbstractListener() {
          @Override
          public void receiveConfigInfo(String content) {
            System.out.println(name + " item " + content);
          }
        });
    repeat(
        name + " list",
        500,
        () -> naming.selectInstances("orders", true).stream().map(e -> e.getPort()).toList());
    if (writes) {
      naming.registerInstance("orders", HOST, 8001);
      repeat(
          name + " write",
          2000,
          () -> config.publishConfig("java-" + System.nanoTime() % 97, GROUP, "" + Math.random()));
    }
  }

  static void eureka(String name, boolean writes) throws Exception {
    String space = writes ? "writer." : "reader.";
    // With an interval below its read timeout of 8 s, the client aborts its own failover.
    Map.of(
            "serviceUrl.default", nodes("http://%s:8761/eureka/"),
            "registration.enabled", "" + writes,
            "client.refresh.interval", "10",
            "lease.renewalInterval", "10",
            "name", "orders",
            "port", "8002")
        .forEach((key, value) -> System.setProperty(space + key, value));
    var own =
        new MyDataCenterInstanceConfig(space) {
          @Override
          public String getHostName(boolean refresh) {
            return HOST;
          }

          @Override
          public String getIpAddress() {
            return HOST;
          }
        };
    var instance =
        new ApplicationInfoManager(own, new EurekaConfigBasedInstanceInfoProvider(own).get());
    var client = new DiscoveryClient(instance, new DefaultEurekaClientConfig(space));
    instance.setInstanceStatus(InstanceInfo.InstanceStatus.UP);
    repeat(
        name + " list",
        500,
        () -> client.getApplication("ORDERS").getInstances().stream().map(e -> e.getPort()).toList());
    if (writes) {
      // The library only logs the outcome of its own renewals.
      var renew = DiscoveryClient.class.getDeclaredMethod("renew");
      renew.setAccessible(true);
      repeat(name + " write", 2000, () -> renew.invoke(client));
    }
  }

  static void zooKeeper(String name, boolean writes) throws Exception {
    var client =
        CuratorFrameworkFactory.newClient(nodes("%s:2181"), new ExponentialBackoffRetry(1000, 3));
    client.start();
    InstanceSerializer<Void> withoutPayload =
        new JsonInstanceSerializer<>(Void.class) {
          @Override
          public ServiceInstance<Void> deserialize(byte[] json) throws Exception {
            // The payload names a class of Spring.
            var tree = new com.fasterxml.jackson.databind.ObjectMapper().readTree(json);
            return instance(tree.get("port").asInt());
          }
        };
    var discovery =
        ServiceDiscoveryBuilder.builder(Void.class)
            .client(client)
            .basePath("/services")
            .serializer(withoutPayload)
            .build();
    discovery.start();
    var cache = discovery.serviceCacheBuilder().name("orders").build();
    cache.start();
    repeat(name + " list", 500, () -> cache.getInstances().stream().map(e -> e.getPort()).toList());
    if (writes) {
      // registerService would delete its node and create it again after every reconnection.
      String path = "/services/orders/at-8003";
      byte[] data = withoutPayload.serialize(instance(8003));
      new PersistentNode(client, CreateMode.EPHEMERAL, false, path, data).start();
      repeat(name + " write", 2000, () -> client.setData().forPath(path, data) != null);
    }
  }

  static ServiceInstance<Void> instance(int port) throws Exception {
    var builder = ServiceInstance.<Void>builder();
    return builder.name("orders").id("at-" + port).address(HOST).port(port).build();
  }
}
