package everlock;

import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.annotation.MergedAnnotation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Finds and checks the {@link Locked} methods of each class, once. The result has each declaration by which a proxy may
 * name such a method: that of the class, and those of its superclasses and interfaces.
 */
final class LockedTypes {
    private final ConfigurableListableBeanFactory factory;
    private final Map<Class<?>, Map<Method, LockedMethod>> known = new ConcurrentHashMap<>();

    LockedTypes(ConfigurableListableBeanFactory factory) {
        this.factory = factory;
    }

    /** A proxy may have interfaces that its target lacks, as a repository of Spring Data does. */
    Map<Method, LockedMethod> methodsOfBean(Object bean) {
        var methods = new HashMap<>(methodsOf(bean.getClass()));
        if (AopUtils.isAopProxy(bean)) {
            methods.putAll(methodsOf(AopProxyUtils.ultimateTargetClass(bean)));
        }
        return methods;
    }

    Map<Method, LockedMethod> methodsOf(Class<?> beanType) {
        return known.computeIfAbsent(ClassUtils.getUserClass(beanType), this::find);
    }

    Optional<LockedMethod> anyMethod() {
        return known.values().stream().flatMap(methods -> methods.values().stream()).findAny();
    }

    private Map<Method, LockedMethod> find(Class<?> type) {
        var found = new HashMap<Method, LockedMethod>();
        for (Class<?> part : Proxy.isProxyClass(type) ? List.of(type.getInterfaces()) : List.<Class<?>>of(type)) {
            for (Method declared : declarations(part)) {
                Method method = AopUtils.getMostSpecificMethod(declared, part);
                MergedAnnotation<Locked> annotation =
                        MergedAnnotations.from(method, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY)
                                .get(Locked.class);
                if (annotation.isPresent()) {
                    found.put(declared, new LockedMethod(part, method, annotation, factory));
                }
            }
        }
        return Map.copyOf(found);
    }

    private static List<Method> declarations(Class<?> type) {
        if (!AnnotationUtils.isCandidateClass(type, Locked.class)) {
            return List.of();
        }
        try {
            var methods = new ArrayList<>(List.of(ReflectionUtils.getAllDeclaredMethods(type)));
            for (Class<?> implemented : ClassUtils.getAllInterfacesForClassAsSet(type)) {
                methods.addAll(List.of(ReflectionUtils.getAllDeclaredMethods(implemented)));
            }
            methods.removeIf(method -> method.getDeclaringClass() == Object.class);
            return methods;
        } catch (IllegalStateException | LinkageError e) {
            // A signature names a class that is missing. Such a bean of a library must not stop the application.
            return List.of();
        }
    }
}
