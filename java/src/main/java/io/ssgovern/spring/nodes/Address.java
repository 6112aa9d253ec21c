package io.ssgovern.spring.nodes;

import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.Socket;
import java.net.SocketAddress;
import java.net.URI;
import java.net.URL;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;

/**
 * Where one node is: a configured server, and one IP address if the server's name has several.
 *
 * <p>The JDK connects only to a name's first address, and lets no caller set the Host header. The
 * URL therefore keeps the name, which TLS verifies, and only the socket goes to the chosen address.
 */
public final class Address {
  /** Returns all addresses of a name. */
  interface Resolver {
    InetAddress[] resolve(String name) throws UnknownHostException;
  }

  final URI server;

  /** Null if the JDK chooses. */
  final InetAddress ip;

  /** The JDK keeps the connections of each factory apart, so a new object has none of the old. */
  private Sockets sockets;

  Address(URI server, InetAddress ip) {
    this.server = server;
    this.ip = ip;
  }

  /** Returns a server's addresses in random order, and at least one. */
  static List<Address> of(URI server, Resolver resolver) {
    List<Address> found = new ArrayList<>();
    if (!isProxied(server)) {
      try {
        InetAddress[] all = resolver.resolve(server.getHost());
        for (InetAddress address : all) {
          // The family that the JVM does not prefer is often unreachable.
          if (address.getClass() == all[0].getClass()) {
            found.add(new Address(server, address));
          }
        }
      } catch (UnknownHostException reportedByTheRequest) {
        found.clear();
      }
    }
    Collections.shuffle(found);
    return found.size() > 1 ? found : Collections.singletonList(new Address(server, null));
  }

  /** Prepares a request. Without {@code tls}, the JDK's default verifies a server with TLS. */
  HttpURLConnection open(String path, SSLSocketFactory tls) throws IOException {
    URL url = URI.create(server + path).toURL();
    if (ip != null && "http".equals(url.getProtocol())) {
      // As its own proxy, the node gets the whole URL in the request line, which HTTP/1.1 allows.
      int port = url.getPort() < 0 ? url.getDefaultPort() : url.getPort();
      SocketAddress node = InetSocketAddress.createUnresolved(ip.getHostAddress(), port);
      return (HttpURLConnection) url.openConnection(new Proxy(Proxy.Type.HTTP, node));
    }
    HttpURLConnection request = (HttpURLConnection) url.openConnection();
    if (request instanceof HttpsURLConnection) {
      HttpsURLConnection secure = (HttpsURLConnection) request;
      secure.setSSLSocketFactory(sockets(tls == null ? secure.getSSLSocketFactory() : tls));
    }
    return request;
  }

  /** Returns a path below the server's own. */
  String path(String path) {
    return server.getRawPath() + path;
  }

  /** Whether the JVM sends its requests for this server through a forward proxy. */
  boolean isProxied() {
    return isProxied(server);
  }

  private static boolean isProxied(URI server) {
    ProxySelector proxies = ProxySelector.getDefault();
    return proxies != null && !proxies.select(server).stream().allMatch(Proxy.NO_PROXY::equals);
  }

  /** Returns a connection without a proxy. A server with TLS is verified as in {@link #open}. */
  Socket connect(SSLSocketFactory tls, int timeoutMs) throws IOException {
    URL url = server.toURL();
    int port = url.getPort() < 0 ? url.getDefaultPort() : url.getPort();
    Socket plain = new Socket(Proxy.NO_PROXY);
    try {
      InetAddress target = ip == null ? InetAddress.getByName(url.getHost()) : ip;
      plain.connect(new InetSocketAddress(target, port), timeoutMs);
      plain.setSoTimeout(timeoutMs);
      if ("http".equals(url.getProtocol())) {
        return plain;
      }
      SSLSocketFactory factory =
          tls == null ? HttpsURLConnection.getDefaultSSLSocketFactory() : tls;
      SSLSocket secure = (SSLSocket) factory.createSocket(plain, url.getHost(), port, true);
      SSLParameters parameters = secure.getSSLParameters();
      parameters.setEndpointIdentificationAlgorithm("HTTPS");
      secure.setSSLParameters(parameters);
      secure.startHandshake();
      return secure;
    } catch (IOException e) {
      plain.close();
      throw e;
    }
  }

  private synchronized Sockets sockets(SSLSocketFactory tls) {
    sockets = sockets == null ? new Sockets(tls) : sockets;
    return sockets;
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Address
        && server.equals(((Address) other).server)
        && Objects.equals(ip, ((Address) other).ip);
  }

  @Override
  public int hashCode() {
    return Objects.hash(server, ip);
  }

  @Override
  public String toString() {
    return ip == null ? server.toString() : server + " at " + ip.getHostAddress();
  }

  /** The JDK connects a plain socket from here, and then adds TLS for the URL's host to it. */
  private final class Sockets extends SSLSocketFactory {
    private final SSLSocketFactory tls;

    Sockets(SSLSocketFactory tls) {
      this.tls = tls;
    }

    @Override
    public Socket createSocket() throws IOException {
      if (ip == null) {
        return tls.createSocket();
      }
      return new Socket() {
        @Override
        public void connect(SocketAddress named, int timeoutMs) throws IOException {
          int port = ((InetSocketAddress) named).getPort();
          super.connect(new InetSocketAddress(ip, port), timeoutMs);
        }
      };
    }

    @Override
    public Socket createSocket(Socket plain, String host, int port, boolean closesPlain)
        throws IOException {
      return tls.createSocket(plain, host, port, closesPlain);
    }

    @Override
    public Socket createSocket(String host, int port) throws IOException {
      return tls.createSocket(host, port);
    }

    @Override
    public Socket createSocket(String host, int port, InetAddress own, int ownPort)
        throws IOException {
      return tls.createSocket(host, port, own, ownPort);
    }

    @Override
    public Socket createSocket(InetAddress host, int port) throws IOException {
      return tls.createSocket(host, port);
    }

    @Override
    public Socket createSocket(InetAddress host, int port, InetAddress own, int ownPort)
        throws IOException {
      return tls.createSocket(host, port, own, ownPort);
    }

    @Override
    public String[] getDefaultCipherSuites() {
      return tls.getDefaultCipherSuites();
    }

    @Override
    public String[] getSupportedCipherSuites() {
      return tls.getSupportedCipherSuites();
    }
  }
}
