package everlock.internal.spring;

import java.util.Arrays;
import java.util.List;
import java.util.Set;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.context.expression.BeanFactoryResolver;
import org.springframework.core.convert.TypeDescriptor;
import org.springframework.expression.AccessException;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.MethodExecutor;
import org.springframework.expression.TypeConverter;
import org.springframework.expression.TypedValue;
import org.springframework.expression.spel.support.ReflectiveConstructorResolver;
import org.springframework.expression.spel.support.ReflectiveMethodResolver;
import org.springframework.expression.spel.support.StandardEvaluationContext;
import org.springframework.expression.spel.support.StandardTypeConverter;

/** Evaluates a key to the same text as Spring would, and shows {@link LockedKeyTexts} each value that becomes text. */
final class LockedKeyContext extends StandardEvaluationContext {
    private static final TypeDescriptor TEXT = TypeDescriptor.valueOf(String.class);
    private static final TypeConverter STANDARD = new StandardTypeConverter();
    private static final TypeConverter CHECKED = new CheckedConverter();
    /** The methods of String and Objects that write their arguments. */
    private static final Set<String> WRITERS = Set.of("toString", "valueOf", "format", "formatted", "join");

    LockedKeyContext(BeanFactory beans) {
        setBeanResolver(new BeanFactoryResolver(beans));
        setTypeConverter(CHECKED);
        setMethodResolvers(List.of(new CheckedMethods()));
        setConstructorResolvers(List.of((context, type, arguments) ->
                new ReflectiveConstructorResolver().resolve(plain(), type, arguments)));
    }

    static String text(Object value) {
        return String.valueOf(CHECKED.convertValue(value, TypeDescriptor.forObject(value), TEXT));
    }

    /** The choice among overloads depends on what Spring's own converter can do. */
    private static EvaluationContext plain() {
        var context = new StandardEvaluationContext();
        context.setTypeConverter(STANDARD);
        return context;
    }

    /** It claims each conversion to text, since the operator + would otherwise call toString unseen. */
    private static final class CheckedConverter implements TypeConverter {
        @Override
        public boolean canConvert(TypeDescriptor from, TypeDescriptor to) {
            return to.getType() == String.class || STANDARD.canConvert(from, to);
        }

        @Override
        public Object convertValue(Object value, TypeDescriptor from, TypeDescriptor to) {
            if (value == null || to.getType() != String.class) {
                return STANDARD.convertValue(value, from, to);
            }
            Object text = STANDARD.canConvert(from, to) ? STANDARD.convertValue(value, from, to) : value.toString();
            LockedKeyTexts.checkConverted(value, String.valueOf(text));
            return text;
        }
    }

    private static final class CheckedMethods extends ReflectiveMethodResolver {
        @Override
        public MethodExecutor resolve(EvaluationContext unused, Object subject, String name, List<TypeDescriptor> types)
                throws AccessException {
            MethodExecutor method = super.resolve(plain(), subject, name, types);
            return method == null ? null : (context, target, arguments) -> {
                Object[] given = arguments.clone();
                TypedValue result = method.execute(context, target, arguments);
                check(name, target, given, result.getValue() instanceof String text ? text : "");
                return result;
            };
        }

        private static void check(String name, Object target, Object[] arguments, String result) {
            boolean isOfJdk = target instanceof String || target instanceof Class<?> it && it.getClassLoader() == null;
            List<Object> values = arguments.length == 0 ? List.of(target)
                    : isOfJdk ? Arrays.asList(arguments) : List.of();
            // Arrays.hashCode reads the elements of an array, and not its identity.
            if ((name.equals("hashCode") || name.equals("hash")) && target != Arrays.class) {
                values.forEach(LockedKeyTexts::checkHashed);
            } else if (WRITERS.contains(name) && (arguments.length > 0 || name.equals("toString"))) {
                values.forEach(value -> LockedKeyTexts.checkWritten(value, result));
            }
        }
    }
}
