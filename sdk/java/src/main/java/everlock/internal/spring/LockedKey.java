package everlock.internal.spring;

import everlock.Locked;
import everlock.internal.Arguments;
import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.expression.EvaluationException;
import org.springframework.expression.ParseException;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.BeanReference;
import org.springframework.expression.spel.ast.CompoundExpression;
import org.springframework.expression.spel.ast.Indexer;
import org.springframework.expression.spel.ast.InlineList;
import org.springframework.expression.spel.ast.MethodReference;
import org.springframework.expression.spel.ast.OpPlus;
import org.springframework.expression.spel.ast.Projection;
import org.springframework.expression.spel.ast.PropertyOrFieldReference;
import org.springframework.expression.spel.ast.Selection;
import org.springframework.expression.spel.ast.VariableReference;
import org.springframework.expression.spel.standard.SpelExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;

/**
 * The key of a {@link Locked} method. Only the text of the annotation is ever parsed, so an argument can't run code.
 * Each failure is an {@link IllegalArgumentException} with the cause and the remedy.
 */
public final class LockedKey {
    private static final String EXAMPLE = "Put text in single quotes, and # before a parameter: 'account:' + #id";

    private final String source;
    private final SpelExpression expression;
    private final BeanFactory beans;
    /** The position of the parameter that each variable stands for. */
    private final Map<String, Integer> variables = new HashMap<>();
    private final boolean hasNames;

    public LockedKey(String source, Method method, BeanFactory beans) {
        this.source = source;
        this.beans = beans;
        String[] names = new DefaultParameterNameDiscoverer().getParameterNames(method);
        hasNames = names != null || method.getParameterCount() == 0;
        for (int i = 0; i < method.getParameterCount(); i++) {
            variables.putIfAbsent("p" + i, i);
            variables.putIfAbsent("a" + i, i);
            if (names != null) {
                variables.put(names[i], i);
            }
        }
        Arguments.require(!source.isBlank(), "the key is empty. " + EXAMPLE);
        try {
            expression = new SpelExpressionParser().parseRaw(source);
        } catch (ParseException | IllegalStateException e) {
            throw wrong("does not parse (" + e.getMessage() + "). " + EXAMPLE);
        }
        check(expression.getAST(), false, false);
        checkText(expression.getAST(), method.getParameterTypes());
    }

    public String of(Object[] arguments) {
        var context = new LockedKeyContext(beans);
        variables.forEach((name, position) -> context.setVariable(name, arguments[position]));
        try {
            Object value = expression.getValue(context);
            if (value == null) {
                throw wrong("is null for these arguments. Check them before the call");
            }
            String text = LockedKeyContext.text(value);
            // A method that the key calls may have written an argument.
            for (Object argument : arguments) {
                LockedKeyTexts.checkIdentities(argument, text);
            }
            return text;
        } catch (EvaluationException e) {
            // Spring hides why it could not convert an argument of a method.
            Throwable cause = NestedExceptionUtils.getMostSpecificCause(e);
            String reason = cause == e ? e.getMessage() : e.getMessage() + ": " + cause.getMessage();
            throw new IllegalArgumentException("the key \"" + source + "\" fails: " + reason, e);
        }
    }

    /**
     * Finds what would be null or fail in each call.
     *
     * @param hasSubject whether the node follows a dot, or is the bare key of a map
     * @param isInLoop whether it is part of a selection or projection, whose names belong to each element
     */
    private void check(SpelNode node, boolean hasSubject, boolean isInLoop) {
        String text = node.toStringAST();
        if (node instanceof VariableReference && !variables.containsKey(text.substring(1))
                && !(isInLoop && text.equals("#this"))) {
            throw wrong(hasNames ? "has " + text + ", which is no parameter of the method. Correct the name"
                    : "has " + text + ", but the class file lacks the names of parameters. Compile it with "
                            + "-parameters, or write #p0 for the first one");
        }
        if ((node instanceof PropertyOrFieldReference || node instanceof MethodReference) && !hasSubject && !isInLoop) {
            throw wrong("has the unknown name " + text + ". " + EXAMPLE);
        }
        if (node instanceof BeanReference && text.matches("@\\w+") && !beans.containsBean(text.substring(1))) {
            throw wrong("has " + text + ", which is no bean. Correct the name");
        }
        for (int i = 0; i < node.getChildCount(); i++) {
            check(node.getChild(i), node instanceof CompoundExpression && i > 0 || node instanceof Indexer,
                    isInLoop || node instanceof Selection || node instanceof Projection);
        }
    }

    /** Refuses at the start what the types of the parameters show already. The node's value becomes text. */
    private void checkText(SpelNode node, Class<?>[] parameters) {
        if (node instanceof VariableReference) {
            LockedKeyTexts.checkDeclared(parameters[variables.get(node.toStringAST().substring(1))]);
        }
        if (node instanceof InlineList) {
            throw LockedKeyTexts.group(List.class);
        }
        for (int i = 0; node instanceof OpPlus && i < node.getChildCount(); i++) {
            checkText(node.getChild(i), parameters);
        }
    }

    private IllegalArgumentException wrong(String what) {
        return new IllegalArgumentException("the key \"" + source + "\" " + what);
    }
}
