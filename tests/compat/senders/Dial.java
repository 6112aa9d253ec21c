import com.google.protobuf.StringValue;
import com.sun.net.httpserver.HttpServer;
import io.grpc.CallOptions;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.MethodDescriptor;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import java.net.InetSocketAddress;

/** Answers each request with the text that one gRPC call returns. Usage: Dial PORT TARGET */
public class Dial {
  public static void main(String[] arguments) throws Exception {
    var empty = StringValue.getDefaultInstance();
    var method =
        MethodDescriptor.newBuilder(ProtoUtils.marshaller(empty), ProtoUtils.marshaller(empty))
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("shop.Stock/Get")
            .build();
    var channel = Grpc.newChannelBuilder(arguments[1], InsecureChannelCredentials.create()).build();
    var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0]));
    var server = HttpServer.create(address, 0);
    server.createContext(
        "/",
        exchange -> {
          try (exchange) {
            var answer = ClientCalls.blockingUnaryCall(channel, method, CallOptions.DEFAULT, empty);
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(answer.getValue().getBytes());
          }
        });
    server.start();
  }
}
