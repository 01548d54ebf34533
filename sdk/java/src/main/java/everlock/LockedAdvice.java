package everlock;

import everlock.internal.threads.Entry;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Function;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;

/** What a proxy does in a call of a {@link Locked} method. {@link LockedChain} puts each step in its place. */
final class LockedAdvice {
    /** The attribute of an invocation that has its {@link LockedCall}. */
    private static final String CALL = LockedCall.class.getName();

    private final Map<Method, LockedMethod> methods;
    private final Function<LockedMethod, Everlock> client;

    LockedAdvice(Map<Method, LockedMethod> methods, Function<LockedMethod, Everlock> client) {
        this.methods = methods;
        this.client = client;
    }

    boolean appliesTo(Method method) {
        return methods.containsKey(method);
    }

    /** The first step. It holds the lock around all later advice. */
    Object holdLock(MethodInvocation invocation) throws Throwable {
        try (var call = new LockedCall(this, enter(invocation))) {
            ((ProxyMethodInvocation) invocation).setUserAttribute(CALL, call);
            return run(call, invocation);
        }
    }

    /** Follows {@code @Transactional}. The proxy of a repository ends a call before it reaches the last step. */
    Object joinTransaction(MethodInvocation invocation) throws Throwable {
        LockedCall call = LockedCall.innermost();
        if (call != null && call.belongsTo(this)) {
            call.beginWork();
        }
        return invocation.proceed();
    }

    /** The last step. If an advice has moved the call to another thread, that thread takes the lock over. */
    Object requireLock(MethodInvocation invocation) throws Throwable {
        if (((ProxyMethodInvocation) invocation).getUserAttribute(CALL) instanceof LockedCall first) {
            if (first.coversThisThread()) {
                first.beginWork();
                return invocation.proceed();
            }
            first.handOver();
        }
        try (var call = new LockedCall(this, enter(invocation))) {
            return run(call, invocation);
        }
    }

    private Object run(LockedCall call, MethodInvocation invocation) throws Throwable {
        call.joinCaller();
        Object result = invocation.proceed();
        if (result instanceof Future<?> work && methods.get(invocation.getMethod()).returnsFuture()) {
            await(work);
        }
        return result;
    }

    private Entry enter(MethodInvocation call) throws InterruptedException {
        LockedMethod method = methods.get(call.getMethod());
        try {
            return method.enter(client.apply(method), call.getArguments());
        } catch (InterruptedException e) {
            if (Arrays.stream(call.getMethod().getExceptionTypes()).anyMatch(type -> type.isInstance(e))) {
                throw e;
            }
            Thread.currentThread().interrupt();
            var error = new EverlockException(method + " has not run, since its wait for the lock is interrupted");
            error.initCause(e);
            throw error;
        }
    }

    /** The work of an {@code @Async} method lasts until its future is done. An interruption does not end that work. */
    private static void await(Future<?> work) {
        boolean interrupted = false;
        while (!work.isDone()) {
            try {
                work.get();
            } catch (InterruptedException e) {
                interrupted = true;
            } catch (ExecutionException | CancellationException e) {
                // The caller gets it from the future.
                break;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
