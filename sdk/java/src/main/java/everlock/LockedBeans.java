package everlock;

import everlock.internal.spring.Transactions;
import java.lang.reflect.Proxy;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.BeansException;
import org.springframework.beans.factory.NoSuchBeanDefinitionException;
import org.springframework.beans.factory.NoUniqueBeanDefinitionException;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.core.Ordered;

/** Gives each bean with a {@link Locked} method a proxy, and stops the start if such a method would get no lock. */
final class LockedBeans implements BeanFactoryPostProcessor, SmartInstantiationAwareBeanPostProcessor,
        SmartInitializingSingleton, Ordered {
    private ConfigurableListableBeanFactory factory;
    private LockedTypes types;
    private volatile Everlock client;
    /** The beans that need a proxy, with one of their methods. */
    private final Map<String, LockedMethod> needed = new ConcurrentHashMap<>();
    private final Set<String> proxied = ConcurrentHashMap.newKeySet();
    /** The beans that got their proxy early, because of a circular reference. */
    private final Set<String> early = ConcurrentHashMap.newKeySet();

    /**
     * After the proxies of {@code @Transactional}, so that the lock wraps these. Before {@code @Scheduled} and
     * listeners, which must call the proxy.
     */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE - 100;
    }

    @Override
    public void postProcessBeanFactory(ConfigurableListableBeanFactory beanFactory) {
        factory = beanFactory;
        types = new LockedTypes(beanFactory);
        // Unlike the enclosing object, this one also sees the beans that other post-processors depend on.
        beanFactory.addBeanPostProcessor(new BeanPostProcessor() {
            @Override
            public Object postProcessBeforeInitialization(Object bean, String name) {
                for (LockedMethod method : types.methodsOf(bean.getClass()).values()) {
                    LockedRules.checkLifecycle(method, name, beanFactory);
                    needed.put(name, method);
                }
                return bean;
            }

            @Override
            public Object postProcessAfterInitialization(Object bean, String name) {
                if (Transactions.HAVE_LISTENERS) {
                    LockedCommits.watch(bean);
                }
                return bean;
            }
        });
    }

    @Override
    public Object getEarlyBeanReference(Object bean, String name) {
        Object reference = protect(bean, name);
        if (proxied.contains(name)) {
            early.add(name);
        }
        return reference;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        return early.remove(name) ? bean : protect(bean, name);
    }

    @Override
    public void afterSingletonsInstantiated() {
        needed.forEach((name, method) -> {
            if (!proxied.contains(name)) {
                throw method.refusal("Spring has created the bean '" + name + "' before it could get a proxy, because "
                        + "a BeanPostProcessor depends on it. Inject it there with @Lazy");
            }
            if (factory.getSingleton(name) instanceof Advised proxy) {
                new LockedChain(proxy).check(types.methodsOfBean(proxy));
            }
        });
        for (String name : factory.getBeanDefinitionNames()) {
            if (!factory.containsSingleton(name)) {
                checkUncreated(name);
            }
        }
        types.anyMethod().ifPresent(this::client);
        if (Transactions.HAVE_LISTENERS) {
            LockedCommits.watchAll(factory);
        }
    }

    /** A lazy bean, or one of another scope, would otherwise fail only at its first use. */
    private void checkUncreated(String name) {
        Class<?> type;
        try {
            type = factory.getBeanDefinition(name).isAbstract() ? null : factory.getType(name, false);
        } catch (BeansException e) {
            // Spring reports this if the application ever needs the bean.
            return;
        }
        if (type != null) {
            types.methodsOf(type);
        }
    }

    private Object protect(Object bean, String name) {
        // The proxy of a scope is such a bean. Its targets get their own proxies.
        if (bean instanceof AopInfrastructureBean || types.methodsOfBean(bean).isEmpty()) {
            return bean;
        }
        proxied.add(name);
        Object result = bean instanceof Advised proxy && !proxy.isFrozen() ? bean : newProxy(bean);
        new LockedChain(result).add(types.methodsOfBean(bean), this::client);
        return result;
    }

    private Object newProxy(Object bean) {
        var proxy = new ProxyFactory(bean);
        proxy.setProxyTargetClass(!Proxy.isProxyClass(bean.getClass()));
        return proxy.getProxy(factory.getBeanClassLoader());
    }

    private Everlock client(LockedMethod user) {
        try {
            if (client == null) {
                client = factory.getBean(Everlock.class);
            }
            return client;
        } catch (NoUniqueBeanDefinitionException e) {
            throw user.refusal("there are several Everlock beans, " + e.getBeanNamesFound()
                    + ". Mark one with @Primary");
        } catch (NoSuchBeanDefinitionException e) {
            throw user.refusal("there is no Everlock bean. Set everlock.urls for Spring Boot's auto-configuration, or "
                    + "declare such a bean. In a test, it may be new FakeEverlock().client()");
        }
    }
}
