package io.github.ticketinglock.spring;

import java.lang.reflect.Method;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.expression.Expression;
import org.springframework.expression.ExpressionException;
import org.springframework.expression.ParserContext;
import org.springframework.expression.common.CompositeStringExpression;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.BeanReference;
import org.springframework.expression.spel.ast.CompoundExpression;
import org.springframework.expression.spel.ast.MethodReference;
import org.springframework.expression.spel.ast.PropertyOrFieldReference;
import org.springframework.expression.spel.ast.VariableReference;
import org.springframework.expression.spel.standard.SpelExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.expression.spel.support.StandardEvaluationContext;
import org.springframework.util.Assert;

/** The lock name of a {@link Locked} method. A mistake in it would silently select another lock, so it is strict. */
final class KeyTemplate {
    private static final String EXAMPLE = "write the key like \"account:#{#id}\"";
    private static final String SEVERAL_KEYS = "call TicketBroker.holdAll with several keys, one for each element";

    private final String template;
    private final Class<?>[] types;
    private final Map<String, Integer> parameters = new LinkedHashMap<>();
    private final List<Expression> parts;

    KeyTemplate(String template, Method method) {
        Assert.hasText(template, "the key is empty: " + EXAMPLE);
        this.template = template;
        types = method.getParameterTypes();
        String[] names = new DefaultParameterNameDiscoverer().getParameterNames(method);
        for (int i = 0; i < types.length; i++) {
            parameters.putIfAbsent("#p" + i, i);
            if (names != null && i < names.length) {
                parameters.put("#" + names[i], i);
            }
        }
        parts = parse(template);
        for (Expression part : parts) {
            if (part instanceof SpelExpression spel) {
                check(spel.getAST(), true);
            } else {
                Assert.isTrue(!part.getExpressionString().contains("#"), "the key has a # outside #{...}: " + EXAMPLE);
            }
        }
    }

    String evaluate(@Nullable Object[] arguments) {
        StandardEvaluationContext context = new StandardEvaluationContext();
        parameters.forEach((name, index) -> context.setVariable(name.substring(1), arguments[index]));
        try {
            return parts.stream()
                    .map(part -> text(part, part.getValue(context)))
                    .collect(Collectors.joining());
        } catch (ExpressionException | IllegalArgumentException error) {
            throw new IllegalArgumentException(
                    "invalid @Locked key \"" + template + "\": " + error.getMessage(), error);
        }
    }

    private static String text(Expression part, @Nullable Object value) {
        Assert.notNull(value, () -> part.getExpressionString() + " is null: pass a value, or add a default with ?:");
        // Calls for [1, 2] and [2, 1], or for [1, 2] and [1], would not exclude each other.
        Assert.isTrue(
                !(value instanceof Collection || value instanceof Map),
                () -> "%s is a collection: %s, or write #{%1$s.toString()} to lock its text as one key"
                        .formatted(part.getExpressionString(), SEVERAL_KEYS));
        Assert.isTrue(
                !value.getClass().isArray(),
                () -> "%s is an array: %s, or use its ID".formatted(part.getExpressionString(), SEVERAL_KEYS));
        String text = value.toString();
        Assert.isTrue(
                !text.startsWith(value.getClass().getName() + "@"),
                () -> part.getExpressionString() + " has no toString(), so it differs between processes: use its ID");
        return text;
    }

    private static List<Expression> parse(String template) {
        try {
            Expression all = new SpelExpressionParser().parseExpression(template, ParserContext.TEMPLATE_EXPRESSION);
            return all instanceof CompositeStringExpression it ? List.of(it.getExpressions()) : List.of(all);
        } catch (ExpressionException | IllegalStateException error) {
            throw new IllegalArgumentException("cannot parse the key (" + error.getMessage() + "): " + EXAMPLE, error);
        }
    }

    /** {@code isAtRoot} is true if the node has no object to be evaluated on. */
    private void check(SpelNode node, boolean isAtRoot) {
        String name = node.toStringAST();
        boolean isMember = node instanceof PropertyOrFieldReference || node instanceof MethodReference;
        boolean isVariable = node instanceof VariableReference && (isAtRoot || !name.equals("#this"));
        if (isVariable ? !parameters.containsKey(name) : (isMember && isAtRoot) || node instanceof BeanReference) {
            throw new IllegalArgumentException(
                    "%s in the key is not a parameter: use one of %s (names require javac -parameters)"
                            .formatted(name, parameters.keySet()));
        }
        for (int i = 0; i < node.getChildCount(); i++) {
            check(node.getChild(i), isAtRoot && !(node instanceof CompoundExpression && i > 0));
        }
        if (node instanceof CompoundExpression && node.getChild(1) instanceof PropertyOrFieldReference property) {
            Optional.ofNullable(parameters.get(node.getChild(0).toStringAST()))
                    .ifPresent(index -> checkProperty(types[index], property.getName()));
        }
    }

    /** An argument of any other type can have more properties than the parameter declares. */
    private static void checkProperty(Class<?> type, String name) {
        Assert.isTrue(
                !type.isRecord()
                        || Stream.of(type.getMethods())
                                .anyMatch(it -> it.getName().matches("(?i)(get|is)?" + Pattern.quote(name))),
                () -> "%s has no property %s: correct the key".formatted(type.getSimpleName(), name));
    }
}
