package io.ssgovern.spring.dubbo;

import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.nodes.Subscription;
import io.ssgovern.spring.records.SentCall;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.servers.IncomingRequest;
import io.ssgovern.spring.threads.Waits;
import java.util.concurrent.CompletionException;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import org.apache.dubbo.remoting.RemotingException;
import org.apache.dubbo.rpc.AsyncRpcResult;
import org.apache.dubbo.rpc.Invocation;
import org.apache.dubbo.rpc.InvokeMode;
import org.apache.dubbo.rpc.Invoker;
import org.apache.dubbo.rpc.Result;
import org.apache.dubbo.rpc.RpcException;
import org.apache.dubbo.rpc.support.RpcUtils;
import reactor.core.scheduler.Schedulers;

/** Takes Dubbo's calls and requests through a guard, and names their outcomes as rules do. */
final class DubboCalls {
  private DubboCalls() {}

  /** Whether an interface is Dubbo's own, such as the one from which consumers learn the others. */
  static boolean isBuiltIn(Invoker<?> provider) {
    String name = String.valueOf(provider.getUrl().getServiceInterface());
    return name.startsWith("org.apache.dubbo.metadata.")
        || name.startsWith("org.apache.dubbo.metrics.")
        || name.startsWith("grpc.health.");
  }

  static Facts.Message named(Facts.Message message, Invoker<?> provider, Invocation call) {
    return message.ofRpc(nameOf(provider, call));
  }

  private static String nameOf(Invoker<?> provider, Invocation call) {
    return provider.getUrl().getServiceInterface() + "/" + RpcUtils.getMethodName(call);
  }

  /**
   * Rejects by an exception, as Dubbo's own limits do, so the consumer may try another provider.
   */
  static Result serve(
      IncomingRequest incoming, String service, Invoker<?> provider, Invocation request) {
    String route = "/" + nameOf(provider, request);
    if (incoming.guarded != null) {
      Waits.block(incoming.guarded);
    }
    if (incoming.refusal() != null) {
      incoming.release();
      incoming.count(429, route);
      throw exceptionOf(incoming.refusal(), service);
    }
    return invoke(
        provider,
        request,
        thrown -> {
          incoming.release();
          incoming.raised(thrown);
          classify(thrown, (status, error) -> incoming.count(error == null ? status : 500, route));
        });
  }

  /** Only a call that blocks its thread anyway waits, for the first rules or for a limit. */
  static Result send(
      Subscription service, Facts facts, SentCall record, Invoker<?> provider, Invocation call) {
    boolean mayWait =
        RpcUtils.getInvokeMode(provider.getUrl(), call) == InvokeMode.SYNC
            && !Schedulers.isInNonBlockingThread();
    if (mayWait) {
      service.awaitReady();
    }
    Guard guard = service.callee().guard;
    GuardedCall guarded = guard.begin(facts).recordedIn(record);
    if (mayWait) {
      Waits.block(guarded);
    } else {
      guarded.skipWaits();
    }
    if (guarded.refusal() != null) {
      guarded.end();
      // Dubbo would retry an exception that a filter throws, but not one in a result.
      return AsyncRpcResult.newDefaultAsyncResult(exceptionOf(guarded.refusal(), guard.name), call);
    }
    return invoke(provider, call, thrown -> classify(thrown, guarded::end));
  }

  private static Result invoke(Invoker<?> provider, Invocation call, Consumer<Throwable> end) {
    try {
      return provider
          .invoke(call)
          .whenCompleteWithContext(
              (result, failure) -> end.accept(result == null ? failure : result.getException()));
    } catch (RuntimeException | Error e) {
      end.accept(e);
      throw e;
    }
  }

  /** A checked exception is a result that the interface declares, and so no failure. */
  private static void classify(Throwable thrown, BiConsumer<Integer, String> outcome) {
    Throwable failure = thrown instanceof CompletionException ? thrown.getCause() : thrown;
    boolean isRpc = failure instanceof RpcException;
    Throwable cause = isRpc && failure.getCause() != null ? failure.getCause() : failure;
    if (failure == null) {
      outcome.accept(200, null);
    } else if (isRpc && ((RpcException) failure).isTimeout()
        || cause instanceof org.apache.dubbo.remoting.TimeoutException) {
      outcome.accept(0, "timeout");
    } else if (isRejection(failure) || isRejection(cause)) {
      outcome.accept(429, null);
    } else if (cause instanceof RemotingException) {
      outcome.accept(0, "reset");
    } else {
      outcome.accept(
          failure instanceof RuntimeException || failure instanceof Error ? 500 : 400, null);
    }
  }

  /** A provider's rejection reaches its consumer only as a text. */
  private static boolean isRejection(Throwable failure) {
    return String.valueOf(failure.getMessage()).contains(Refusal.LIMIT_REACHED);
  }

  private static RpcException exceptionOf(Refusal refusal, String service) {
    int code =
        "limit".equals(refusal.kind)
            ? RpcException.LIMIT_EXCEEDED_EXCEPTION
            : RpcException.FORBIDDEN_EXCEPTION;
    return new RpcException(code, refusal.describe(service));
  }
}
