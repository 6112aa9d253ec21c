import com.alibaba.nacos.api.NacosFactory;
import com.alibaba.nacos.api.config.ConfigService;
import com.alibaba.nacos.api.exception.NacosException;
import com.alibaba.nacos.api.naming.NamingService;
import java.util.Properties;

/** Logs in once, registers, and publishes a rising number. Arguments: address, name, user, password. */
public class NacosHolder {
  public static void main(String[] arguments) throws Exception {
    Properties settings = new Properties();
    settings.put("serverAddr", arguments[0]);
    settings.put("username", arguments[2]);
    settings.put("password", arguments[3]);
    ConfigService items = NacosFactory.createConfigService(settings);
    NamingService names = NacosFactory.createNamingService(settings);
    boolean isRegistered = false;
    for (int number = 1; ; number++) {
      try {
        if (!isRegistered) {
          names.registerInstance(arguments[1], "127.0.0.1", 80);
          isRegistered = true;
        }
        boolean isDone = items.publishConfig(arguments[1], "DEFAULT_GROUP", "" + number);
        System.out.println((isDone ? "published: " : "failed: ") + number);
      } catch (NacosException error) {
        System.out.println("failed: " + error);
      }
      Thread.sleep(500);
    }
  }
}
