package everlock;

import everlock.internal.spring.Transactions;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.interceptor.AsyncExecutionInterceptor;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;
import org.springframework.transaction.interceptor.TransactionInterceptor;

/**
 * Puts the steps of {@link LockedAdvice} among the advisors of a bean, which may be spread over proxies that wrap each
 * other. The lock comes before all of them, except that it follows the hand-over of {@code @Async}.
 */
final class LockedChain {
    /** The outermost one is the first. */
    private final List<Advised> proxies = new ArrayList<>();

    LockedChain(Object bean) {
        for (Object it = bean; it instanceof Advised proxy; it = AopProxyUtils.getSingletonTarget(it)) {
            proxies.add(proxy);
        }
    }

    void add(Map<Method, LockedMethod> methods, Function<LockedMethod, Everlock> client) {
        // The key is null for the methods that run in the caller's thread.
        var byAsync = new HashMap<Link, Map<Method, LockedMethod>>();
        List<Link> links = links();
        methods.forEach((method, locked) -> {
            Link async = links.stream().filter(it -> it.isAsync(method)).reduce(null, (earlier, later) -> later);
            if (async != null && async.proxy.isFrozen()) {
                throw misplaced(locked, "its proxy for @Async is frozen. Don't freeze that proxy");
            }
            byAsync.computeIfAbsent(async, it -> new HashMap<>()).put(method, locked);
        });
        byAsync.forEach((async, group) -> add(new LockedAdvice(group, client), async, links));
    }

    /** A later post-processor may have appended its advisor. */
    void check(Map<Method, LockedMethod> methods) {
        List<Link> links = links();
        methods.forEach((method, locked) -> {
            if (links.stream().dropWhile(it -> !(it.advisor instanceof Step step && step.advice.appliesTo(method)))
                    .anyMatch(it -> it.isAsync(method))) {
                throw misplaced(locked, "a post-processor has put @Async behind all other advice. Let it put its "
                        + "advisor first, as @EnableAsync does");
            }
        });
    }

    private void add(LockedAdvice advice, Link async, List<Link> links) {
        Advised proxy = async == null ? proxies.get(0) : async.proxy;
        proxy.addAdvisor(async == null ? 0 : async.next(), new Step(advice, advice::holdLock));
        proxy.addAdvisor(new Step(advice, advice::requireLock));
        for (Link link : links.subList(links.indexOf(async) + 1, links.size())) {
            if (Transactions.ARE_PRESENT && link.advisor.getAdvice() instanceof TransactionInterceptor
                    && !link.proxy.isFrozen()) {
                link.proxy.addAdvisor(link.next(), new Step(advice, advice::joinTransaction));
            }
        }
    }

    private List<Link> links() {
        var links = new ArrayList<Link>();
        for (Advised proxy : proxies) {
            for (Advisor advisor : proxy.getAdvisors()) {
                links.add(new Link(proxy, advisor));
            }
        }
        return links;
    }

    private static IllegalStateException misplaced(LockedMethod method, String causeAndRemedy) {
        return method.refusal(causeAndRemedy + ", or " + LockedRules.SPLIT_ASYNC);
    }

    /** One advisor of one proxy. It is no record, since a proxy passes equals and hashCode on to its advisors. */
    private static final class Link {
        private final Advised proxy;
        private final Advisor advisor;

        Link(Advised proxy, Advisor advisor) {
            this.proxy = proxy;
            this.advisor = advisor;
        }

        int next() {
            return proxy.indexOf(advisor) + 1;
        }

        boolean isAsync(Method method) {
            Class<?> type = proxy.getTargetClass() == null ? method.getDeclaringClass() : proxy.getTargetClass();
            return advisor.getAdvice() instanceof AsyncExecutionInterceptor
                    && (!(advisor instanceof PointcutAdvisor it) || it.getPointcut().getClassFilter().matches(type)
                            && it.getPointcut().getMethodMatcher().matches(method, type));
        }
    }

    @SuppressWarnings("serial")
    private static final class Step extends StaticMethodMatcherPointcutAdvisor {
        private final LockedAdvice advice;

        Step(LockedAdvice advice, MethodInterceptor interceptor) {
            super(interceptor);
            this.advice = advice;
        }

        @Override
        public boolean matches(Method method, Class<?> type) {
            return advice.appliesTo(method);
        }
    }
}
