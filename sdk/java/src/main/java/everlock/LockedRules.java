package everlock;

import static java.lang.reflect.Modifier.isFinal;
import static java.lang.reflect.Modifier.isPrivate;
import static java.lang.reflect.Modifier.isProtected;
import static java.lang.reflect.Modifier.isPublic;
import static java.lang.reflect.Modifier.isStatic;

import everlock.internal.Arguments;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.AsyncAnnotationBeanPostProcessor;
import org.springframework.scheduling.config.TaskManagementConfigUtils;

/** Refuses the methods that {@link Locked} can't protect. */
final class LockedRules {
    static final String SPLIT_ASYNC = "let the @Async method call a @Locked method of another bean";
    /** Types whose work goes on after the method has returned them. Names need no library on the class path. */
    private static final Set<String> DEFERRED = Set.of("java.util.concurrent.Future",
            "java.util.concurrent.CompletionStage", "java.util.concurrent.Flow$Publisher",
            "java.util.concurrent.Callable", "org.reactivestreams.Publisher", "kotlinx.coroutines.flow.Flow",
            "kotlinx.coroutines.Job", "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter",
            "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");
    /** The annotations of methods that Spring calls on the bean itself. */
    private static final Set<String> CALLBACKS = Set.of("jakarta.annotation.PostConstruct",
            "jakarta.annotation.PreDestroy", "javax.annotation.PostConstruct", "javax.annotation.PreDestroy",
            "org.springframework.beans.factory.annotation.Autowired", "org.springframework.context.annotation.Bean");
    private static final String CALLBACK = "Spring calls it without the proxy when it creates or destroys a bean. Take "
            + "the lock in the method with Everlock.getLock";

    private LockedRules() {
    }

    /** Throws {@link IllegalArgumentException} with the cause and the remedy. */
    static void check(Class<?> type, Method method, ConfigurableListableBeanFactory factory) {
        int modifiers = method.getModifiers();
        refuse(isStatic(modifiers), "it is static, so no proxy gets its calls. Remove static");
        refuse(isPrivate(modifiers), "it is private, so no proxy gets its calls. Make it public, and call it from "
                + "another bean");
        refuse(isFinal(modifiers), "it is final, so no proxy gets its calls. Remove final");
        refuse(isFinal(type.getModifiers()) || type.isSealed(), "the class " + type.getName() + " is final or sealed, "
                + "so it can't get a proxy. Use an ordinary class");
        refuse(!isPublic(modifiers) && !isProtected(modifiers)
                && !method.getDeclaringClass().getPackageName().equals(type.getPackageName()),
                "it is inherited from another package, so no proxy gets its calls. Make it public");
        refuse(isCallback(type, method), CALLBACK);

        boolean isAsync = isAsync(method) || isAsync(type);
        refuse(isAsync && factory.containsBean(TaskManagementConfigUtils.ASYNC_EXECUTION_ASPECT_BEAN_NAME),
                "AspectJ hands it to another thread behind the proxy. Use the default mode of @EnableAsync, or "
                        + SPLIT_ASYNC);
        boolean isAwaited = isAsync && Future.class.isAssignableFrom(method.getReturnType())
                && factory.getBeanNamesForType(AsyncAnnotationBeanPostProcessor.class, true, false).length > 0;

        Class<?> result = ResolvableType.forMethodReturnType(method, type).resolve(method.getReturnType());
        String remedy = ", so the lock would end before the work. Wait for the result in the method, or hold a lock "
                + "from Everlock.mutex until the work has ended";
        boolean isReactive = ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null;
        refuse(!isAwaited && (isDeferred(result) || isReactive),
                "it returns a " + result.getSimpleName() + remedy
                        + (Future.class.isAssignableFrom(result) ? ". It may do so with @Async and @EnableAsync" : ""));
        refuse(Arrays.stream(method.getParameterTypes()).map(Class::getName)
                .anyMatch("kotlin.coroutines.Continuation"::equals), "it is a suspending function" + remedy);
    }

    /** The definition of a bean may name further callbacks. */
    static void checkLifecycle(LockedMethod locked, String bean, ConfigurableListableBeanFactory factory) {
        if (locked.method().getParameterCount() == 0 && factory.containsBeanDefinition(bean)) {
            BeanDefinition definition = factory.getMergedBeanDefinition(bean);
            String name = locked.method().getName();
            if (name.equals(definition.getInitMethodName()) || name.equals(definition.getDestroyMethodName())) {
                throw locked.refusal(CALLBACK);
            }
        }
    }

    private static boolean isCallback(Class<?> type, Method method) {
        String name = method.getParameterCount() == 0 ? method.getName() : "";
        return InitializingBean.class.isAssignableFrom(type) && name.equals("afterPropertiesSet")
                || DisposableBean.class.isAssignableFrom(type) && name.equals("destroy")
                || Arrays.stream(method.getAnnotations())
                        .anyMatch(it -> CALLBACKS.contains(it.annotationType().getName()));
    }

    private static boolean isAsync(AnnotatedElement element) {
        return MergedAnnotations.from(element, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY).isPresent(Async.class);
    }

    private static boolean isDeferred(Class<?> type) {
        return DEFERRED.contains(type.getName())
                || Stream.concat(Stream.ofNullable(type.getSuperclass()), Arrays.stream(type.getInterfaces()))
                        .anyMatch(LockedRules::isDeferred);
    }

    private static void refuse(boolean isWrong, String causeAndRemedy) {
        Arguments.require(!isWrong, causeAndRemedy);
    }
}
