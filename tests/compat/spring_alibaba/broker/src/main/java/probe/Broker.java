package probe;

import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.namesrv.NamesrvConfig;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyServerConfig;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.store.config.MessageStoreConfig;
import org.apache.rocketmq.store.ha.DefaultHAService;

/** RocketMQ's name server, on the given port, and one broker with the topic `lanes`. */
public class Broker {
  /** The real service would listen on every interface. */
  public static class WithoutReplicas extends DefaultHAService {
    @Override
    public void start() {}
  }

  private static NettyServerConfig onLoopback(int port) {
    NettyServerConfig config = new NettyServerConfig();
    config.setBindAddress("127.0.0.1");
    config.setListenPort(port);
    return config;
  }

  public static void main(String[] arguments) throws Exception {
    System.setProperty(RemotingCommand.REMOTING_VERSION_KEY, "" + MQVersion.CURRENT_VERSION);
    int port = Integer.parseInt(arguments[0]);
    NamesrvController names = new NamesrvController(new NamesrvConfig(), onLoopback(port));
    names.initialize();
    names.start();

    BrokerConfig config = new BrokerConfig();
    config.setBrokerName("only");
    config.setBrokerIP1("127.0.0.1");
    config.setBrokerIP2("127.0.0.1");
    config.setNamesrvAddr("127.0.0.1:" + port);
    // A busy machine must not make it reject messages.
    config.setBrokerFastFailureEnable(false);
    MessageStoreConfig store = new MessageStoreConfig();
    store.setMappedFileSizeCommitLog(1 << 24);
    store.setTimerWheelEnable(false);
    store.setMaxHashSlotNum(1_000);
    store.setMaxIndexNum(4_000);
    store.setOsPageCacheBusyTimeOutMills(60_000);
    // With port 0, the system chooses both of the broker's ports.
    BrokerController broker =
        new BrokerController(config, onLoopback(0), new NettyClientConfig(), store);
    broker.initialize();
    broker.getTopicConfigManager().updateTopicConfig(new TopicConfig("lanes", 1, 1));
    broker.start();
    while (names.getRouteInfoManager().pickupTopicRouteData("lanes") == null) {
      broker.registerBrokerAll(true, false, true);
      Thread.sleep(100);
    }
    System.out.println("the broker runs");
  }
}
