package io.ssgovern.spring.threads;

import io.ssgovern.spring.calls.CallContext;
import java.lang.reflect.Method;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.WebRequest;
import org.springframework.web.context.request.async.CallableProcessingInterceptor;
import org.springframework.web.context.request.async.WebAsyncManager;
import org.springframework.web.context.request.async.WebAsyncUtils;

/** For a controller's Callable or StreamingResponseBody, whichever executor runs it. */
public final class CallableLanes implements CallableProcessingInterceptor {
  /** Its parameter is the servlet request of javax in Spring 5, and of jakarta later. */
  private static final Method MANAGER_OF =
      Stream.of(WebAsyncUtils.class.getMethods())
          .filter(method -> "getAsyncManager".equals(method.getName()))
          .filter(method -> method.getParameterTypes()[0] != WebRequest.class)
          .findFirst()
          .get();

  private final CallContext context;

  private CallableLanes(CallContext context) {
    this.context = context;
  }

  /** Carries a context into the asynchronous work of a servlet request, and returns it. */
  public static CallContext follow(Object request, CallContext context) {
    ((WebAsyncManager) ReflectionUtils.invokeMethod(MANAGER_OF, null, request))
        .registerCallableInterceptor(CallableLanes.class, new CallableLanes(context));
    return context;
  }

  @Override
  public <T> void preProcess(NativeWebRequest request, Callable<T> task) {
    CallContextHolder.swap(context);
  }

  @Override
  public <T> void postProcess(NativeWebRequest request, Callable<T> task, Object result) {
    CallContextHolder.swap(null);
  }
}
