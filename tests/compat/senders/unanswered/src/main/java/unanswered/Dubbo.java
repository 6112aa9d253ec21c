package unanswered;

import java.net.ServerSocket;
import java.net.Socket;
import java.util.concurrent.locks.LockSupport;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.remoting.Channel;
import org.apache.dubbo.rpc.RpcException;
import org.apache.dubbo.rpc.protocol.dubbo.DubboProtocol;

/** A provider and its consumer. A request for /call/HOW makes one call. Usage: PORT DUBBO_PORT */
public class Dubbo {
  /** The provider's interface. */
  public interface Stock {
    String ask(String how);
  }

  private static String answer(String how) {
    if (how.equals("reset")) {
      var server = DubboProtocol.getDubboProtocol().getServers().get(0).getRemotingServer();
      server.getChannels().forEach(Channel::close);
    }
    LockSupport.parkNanos(how.equals("hang") ? 3_000_000_000L : 0);
    return "ok";
  }

  public static void main(String[] arguments) throws Exception {
    var application = new ApplicationConfig("stock");
    application.setQosEnable(false);
    var protocol = new ProtocolConfig("dubbo", Integer.parseInt(arguments[1]));
    var provider = new ServiceConfig<Stock>();
    provider.setInterface(Stock.class);
    provider.setRef(Dubbo::answer);
    var consumer = new ReferenceConfig<Stock>();
    consumer.setInterface(Stock.class);
    consumer.setUrl("dubbo://127.0.0.1:" + arguments[1]);
    consumer.setScope("remote");
    consumer.setTimeout(2000);
    consumer.setRetries(0);
    var dubbo = DubboBootstrap.getInstance().application(application).protocol(protocol);
    dubbo.registry(new RegistryConfig("N/A")).service(provider).reference(consumer).start();
    try (var listener = new ServerSocket(Integer.parseInt(arguments[0]))) {
      while (true) {
        try (Socket caller = listener.accept()) {
          byte[] head = new byte[1024];
          String[] words = new String(head, 0, caller.getInputStream().read(head) + 1).split("[ /]");
          if (words.length > 3) {
            consumer.get().ask(words[3]);
          }
        } catch (RpcException error) {
          System.out.println(error);
        }
      }
    }
  }
}
