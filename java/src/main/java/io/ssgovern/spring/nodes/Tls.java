package io.ssgovern.spring.nodes;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.rules.Facts;
import java.io.IOException;
import java.io.InputStream;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.ApplicationContext;
import org.springframework.util.ClassUtils;
import org.springframework.util.ResourceUtils;

/** The TLS settings for connections to nodes. */
public final class Tls {
  private Tls() {}

  /** Returns null if neither an SSL bundle nor a certificate authority is set. */
  public static SSLContext of(
      SsGovernProperties settings, Servers servers, ApplicationContext context) {
    String bundle = Facts.present(settings.sslBundle());
    if (bundle == null) {
      return servers.authority.isEmpty() ? null : trusting(servers.tlsOrigin, servers.authority);
    } else if (!ClassUtils.isPresent("org.springframework.boot.ssl.SslBundles", null)) {
      throw new IllegalStateException("ssgovern.ssl-bundle needs Boot 3.1: set ssgovern.tls-ca");
    }
    return context.getBean(SslBundles.class).getBundle(bundle).createSslContext();
  }

  private static SSLContext trusting(String origin, String location) {
    try (InputStream pem = ResourceUtils.getURL(location).openStream()) {
      KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
      store.load(null, null);
      for (Certificate certificate :
          CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
        store.setCertificateEntry("ca" + store.size(), certificate);
      }
      if (store.size() == 0) {
        throw new CertificateException("it holds no certificate");
      }
      TrustManagerFactory trust =
          TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      SSLContext tls = SSLContext.getInstance("TLS");
      tls.init(null, trust.getTrustManagers(), null);
      return tls;
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException(origin + ": cannot use " + location + ": " + e, e);
    }
  }
}
