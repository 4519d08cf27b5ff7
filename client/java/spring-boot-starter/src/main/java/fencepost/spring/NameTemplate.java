package fencepost.spring;

import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.Expression;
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

/**
 * The name of a lease or resource, which may have expressions such as {@code #{#customer.id}} in it.
 *
 * @param method the method whose arguments the expressions may use
 * @param parts the name's literal texts and expressions, in order
 */
record NameTemplate(Method method, List<Expression> parts) {
    private static final ParameterNameDiscoverer PARAMETERS = new DefaultParameterNameDiscoverer();
    private static final int MAX_LEASE_BYTES = 512;
    /** Matches a control character, a space at either end, or a segment between slashes that is empty, "." or "..". */
    private static final Pattern INVALID_LEASE = Pattern.compile("\\p{Cc}|^ | $|(^|/)\\.{0,2}(/|$)");

    /** Throws if the text is empty or malformed, or uses an argument that the method lacks. */
    static NameTemplate parse(String text, Method method) {
        if (text.isBlank()) {
            throw new IllegalArgumentException("a name is empty");
        }
        Expression whole = new SpelExpressionParser().parseExpression(text, ParserContext.TEMPLATE_EXPRESSION);
        List<Expression> parts = whole instanceof CompositeStringExpression composite
                ? List.of(composite.getExpressions())
                : List.of(whole);
        for (Expression part : parts) {
            if (part instanceof SpelExpression expression) {
                checkStart(expression.getAST());
                checkVariables(expression.getAST(), variablesOf(method));
            } else {
                checkLiteral(part.getExpressionString(), method);
            }
        }
        return new NameTemplate(method, parts);
    }

    /** Throws if the cluster would refuse this as the name of a lease, whatever the arguments are. */
    NameTemplate requireLeaseName() {
        // "x" stands for the shortest valid value that an expression could have.
        String sample = withExpressionsAs("x");
        if (INVALID_LEASE.matcher(sample).find() || sample.getBytes(StandardCharsets.UTF_8).length > MAX_LEASE_BYTES) {
            throw new IllegalArgumentException("the name of a lease has at most " + MAX_LEASE_BYTES + " bytes, no control characters, "
                    + "no space at its ends, and no empty, \".\" or \"..\" segment");
        }
        return this;
    }

    /** Returns the name with the given text in place of each expression. */
    String withExpressionsAs(String text) {
        return parts.stream().map(part -> part instanceof SpelExpression ? text : part.getExpressionString()).collect(Collectors.joining());
    }

    /**
     * Refuses an expression that starts with a property, method or bean. Names are evaluated without a root object or
     * beans.
     */
    private static void checkStart(SpelNode expression) {
        SpelNode start = expression instanceof CompoundExpression ? expression.getChild(0) : expression;
        if (start instanceof PropertyOrFieldReference || start instanceof MethodReference || start instanceof BeanReference) {
            throw new IllegalArgumentException(start.toStringAST() + " is unknown in a name: write an argument as #{#argument}");
        }
    }

    /**
     * Refuses an argument that is written without braces, such as {@code #id}, as it would be for {@code @Cacheable}.
     * Here that is literal text, so all calls would get the same name.
     */
    private static void checkLiteral(String text, Method method) {
        for (String variable : variablesOf(method)) {
            if (Pattern.compile(Pattern.quote(variable) + "\\b").matcher(text).find()) {
                throw new IllegalArgumentException(variable + " is plain text in a name: write #{" + variable + "}");
            }
        }
    }

    /**
     * Returns the variables that an expression may use: #this, and each argument by its name or by its position, as in
     * #p0 or #a0. If the method was compiled without its parameters' names, it returns only #this.
     */
    private static Set<String> variablesOf(Method method) {
        Set<String> variables = new HashSet<>(List.of("#this"));
        String[] names = PARAMETERS.getParameterNames(method);
        for (int i = 0; names != null && i < names.length; i++) {
            variables.addAll(List.of("#" + names[i], "#p" + i, "#a" + i));
        }
        return variables;
    }

    /** Throws if the expression, or any part of it, uses a variable that is not among the given ones. */
    private static void checkVariables(SpelNode node, Set<String> variables) {
        if (node instanceof VariableReference && !variables.contains(node.toStringAST())) {
            throw new IllegalArgumentException(
                    "the method has no argument " + node.toStringAST() + ", or was compiled without -parameters");
        }
        for (int i = 0; i < node.getChildCount(); i++) {
            checkVariables(node.getChild(i), variables);
        }
    }

    /**
     * Returns the name for a call with these arguments. It throws if an expression is null or empty, since unrelated
     * calls would then share a name. It also throws if a value contains the output of Object.toString, which differs
     * between machines.
     */
    String evaluate(Object[] args) {
        EvaluationContext context = new MethodBasedEvaluationContext(null, method, args, PARAMETERS);
        StringBuilder name = new StringBuilder();
        for (Expression part : parts) {
            Object object = part.getValue(context);
            String value = NameText.of(object);
            if (value == null || value.isEmpty()) {
                throw new IllegalArgumentException(part.getExpressionString() + " is null or empty, in @Leased of " + method);
            }
            if (NameText.hasIdentity(value, object, args, method.getDeclaringClass().getClassLoader())) {
                throw new IllegalArgumentException(part.getExpressionString() + " gives " + value + ", in @Leased of " + method
                        + ": an object without toString has another name on each machine, so use its ID");
            }
            name.append(value);
        }
        return name.toString();
    }
}
