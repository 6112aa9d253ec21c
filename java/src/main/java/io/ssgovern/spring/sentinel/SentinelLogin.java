package io.ssgovern.spring.sentinel;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Servers;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.Settings;
import java.io.FileNotFoundException;
import java.util.HashSet;
import java.util.Properties;
import java.util.Set;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.ResourceUtils;

/**
 * Builds the derived data sources, so that their Nacos clients get the token and verify the nodes.
 *
 * <p>Sentinel's own settings cannot do that: Actuator shows them, and they have nothing for TLS.
 * Other Nacos clients stay as they are, because they may use another server.
 */
final class SentinelLogin implements BeanPostProcessor {
  static final String TLS = "nacos.remote.client.rpc.tls.";
  static final String CA = TLS + "trustCollectionChainPath";

  private static final String[] SETTINGS = {
    "serverAddr", "contextPath", "namespace", "username", "password", "accessKey", "secretKey"
  };

  /** What each client gets beside the settings of its data source. */
  final Properties client = new Properties();

  private final Set<String> beans = new HashSet<>();

  void addSource(String name) {
    beans.add(name + "-sentinel-nacos-datasource");
  }

  /** Turns verification on, which Nacos's client 2.4 and later omit. Returns false without a CA. */
  boolean verify(SsGovernProperties settings, Environment environment) {
    client.setProperty(TLS + "enable", "true");
    String authority = environment.getProperty(CA, "");
    authority = authority.isEmpty() ? authorityOf(settings, environment) : authority;
    if (!authority.isEmpty()) {
      client.setProperty(CA, authority);
      client.setProperty(TLS + "trustAll", "false");
    }
    return !authority.isEmpty();
  }

  /** Returns the URL of the PEM file that the starter trusts, or an empty text. */
  private static String authorityOf(SsGovernProperties settings, Environment environment) {
    String bundle = Facts.present(settings.sslBundle());
    String ofBundle = "spring.ssl.bundle.pem." + bundle + ".truststore.certificate";
    String location =
        bundle == null
            ? new Servers(settings, environment).authority
            : Settings.text(environment, ConfigurationPropertyName.adapt(ofBundle, '.').toString());
    try {
      boolean isFile = Facts.present(location) != null && !location.matches("(?s)base64:.*|.*\n.*");
      return isFile ? ResourceUtils.getURL(location).toString() : "";
    } catch (FileNotFoundException reportedByTls) {
      return "";
    }
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (!(bean instanceof FactoryBean && beans.contains(name))) {
      return bean;
    }
    BeanWrapper factory = new BeanWrapperImpl(bean);
    Properties all = new Unprintable();
    all.putAll(client);
    for (String setting : SETTINGS) {
      Object value = factory.isReadableProperty(setting) ? factory.getPropertyValue(setting) : null;
      if (value != null && !"".equals(value)) {
        all.put(setting, value);
      }
    }
    Class<?> converter = factory.getPropertyType("converter");
    Class<?> source = ((FactoryBean<?>) bean).getObjectType();
    return BeanUtils.instantiateClass(
        ClassUtils.getConstructorIfAvailable(
            source, Properties.class, String.class, String.class, converter),
        all,
        factory.getPropertyValue("groupId"),
        factory.getPropertyValue("dataId"),
        factory.getPropertyValue("converter"));
  }

  /** Sentinel logs a data source's properties at each change of its rules. */
  private static final class Unprintable extends Properties {
    private static final long serialVersionUID = 1;

    @Override
    public synchronized String toString() {
      return "{serverAddr=" + getProperty("serverAddr") + "}";
    }
  }
}
