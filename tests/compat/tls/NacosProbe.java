import com.alibaba.nacos.api.NacosFactory;
import java.util.Properties;

/** Prints an item or the services: NacosProbe config|naming KEY=VALUE... */
public class NacosProbe {
    public static void main(String[] args) {
        Properties settings = new Properties();
        for (int n = 1; n < args.length; n++) {
            settings.put(args[n].split("=", 2)[0], args[n].split("=", 2)[1]);
        }
        try {
            System.out.println(args[0].equals("config")
                    ? NacosFactory.createConfigService(settings).getConfig("orders.properties", "DEFAULT_GROUP", 60000)
                    : NacosFactory.createNamingService(settings).getServicesOfServer(1, 100).getData());
        } catch (Exception error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }
}
