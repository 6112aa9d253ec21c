import org.apache.zookeeper.ZooKeeper;

/** Prints the services: ZooKeeperProbe ADDRESS TOKEN. */
public class ZooKeeperProbe {
    public static void main(String[] args) {
        try {
            ZooKeeper client = new ZooKeeper(args[0], 60000, event -> {});
            client.addAuthInfo("digest", ("any:" + args[1]).getBytes());
            System.out.println(client.getChildren("/services", false));
        } catch (Exception error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }
}
