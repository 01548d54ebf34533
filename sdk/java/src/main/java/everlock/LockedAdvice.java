package everlock;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Map;
import java.util.function.Function;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.StaticMethodMatcherPointcut;
import org.springframework.util.ClassUtils;

/**
 * What the proxy of one bean does in a call of a {@link Locked} method. The outermost advice holds the lock. The
 * innermost one runs within the method's transaction, and keeps that from committing after a loss.
 */
final class LockedAdvice {
    private static final boolean HAS_TRANSACTIONS = ClassUtils.isPresent(
            "org.springframework.transaction.support.TransactionSynchronization", LockedAdvice.class.getClassLoader());
    /** The attribute of a call that has its entry. */
    private static final String ENTRY = Entry.class.getName();

    private final Map<Method, LockedMethod> methods;
    private final Function<LockedMethod, Everlock> client;

    LockedAdvice(Map<Method, LockedMethod> methods, Function<LockedMethod, Everlock> client) {
        this.methods = methods;
        this.client = client;
    }

    void addTo(Advised proxy) {
        proxy.addAdvisor(0, advisor(this::holdLock));
        proxy.addAdvisor(advisor(LockedAdvice::guardCommit));
    }

    private Advisor advisor(MethodInterceptor interceptor) {
        return new DefaultPointcutAdvisor(new StaticMethodMatcherPointcut() {
            @Override
            public boolean matches(Method method, Class<?> type) {
                return methods.containsKey(method);
            }
        }, interceptor);
    }

    private Object holdLock(MethodInvocation call) throws Throwable {
        Entry entry = enter(call);
        Object result;
        try {
            ((ProxyMethodInvocation) call).setUserAttribute(ENTRY, entry);
            if (HAS_TRANSACTIONS) {
                LockedTransactions.holdUntilCompletion(entry);
            }
            result = call.proceed();
        } catch (Throwable failure) {
            try {
                entry.leave();
            } catch (RuntimeException e) {
                failure.addSuppressed(e);
            }
            throw failure;
        }
        entry.leave();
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

    private static Object guardCommit(MethodInvocation call) throws Throwable {
        if (HAS_TRANSACTIONS && ((ProxyMethodInvocation) call).getUserAttribute(ENTRY) instanceof Entry entry) {
            LockedTransactions.checkBeforeCommit(entry);
        }
        return call.proceed();
    }
}
