package fencepost.spring;

import java.util.Collection;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.core.convert.ConversionService;
import org.springframework.core.convert.support.DefaultConversionService;
import org.springframework.util.ClassUtils;
import org.springframework.util.ObjectUtils;

/** Turns the value of an expression into a part of a name, which must be the same on every machine. */
final class NameText {
    /**
     * Matches what Object.toString returns: a class name (group 1), "@", and a hash code in hex. A lambda's class name
     * is followed by an address such as "/0x7f01", and that of an array's elements by ";".
     */
    private static final Pattern DEFAULT_TO_STRING =
            Pattern.compile("(?<![\\w.$])([\\w.$]++)(?:/0x\\p{XDigit}+|;)?@[0-9a-f]{1,8}(?![\\w.])");
    /** Matches the start of an array's toString, such as "[I@1b6d" or "[Ljava.lang.String;@1b6d". */
    private static final Pattern ARRAY_TO_STRING = Pattern.compile("\\[(?:[BCDFIJSZ]|L[\\w.$]+;)@[0-9a-f]");

    private NameText() {
    }

    /**
     * Returns the value as text, or null for null or an empty Optional. It prefers Spring's conversion to toString, so
     * an enum gives its name. The elements of a collection or array are joined with commas.
     */
    static String of(Object value) {
        if (value == null) {
            return null;
        }
        if (value instanceof Optional<?> optional) {
            return of(optional.orElse(null));
        }
        if (value instanceof Collection<?> elements) {
            return join(elements.stream());
        }
        if (value.getClass().isArray()) {
            return join(Stream.of(ObjectUtils.toObjectArray(value)));
        }
        ConversionService conversion = DefaultConversionService.getSharedInstance();
        return conversion.canConvert(value.getClass(), String.class) ? conversion.convert(value, String.class) : value.toString();
    }

    private static String join(Stream<?> elements) {
        return elements.map(NameText::of).collect(Collectors.joining(","));
    }

    /**
     * Reports whether the text contains the output of Object.toString, such as {@code com.example.Customer@1b6d3586},
     * which differs between machines. It also finds such output inside a record's text or a concatenation.
     *
     * <p>{@code text} was made from {@code value}, the result of an expression. {@code args} are the arguments of the
     * job's method.
     */
    static boolean hasIdentity(String text, Object value, Object[] args, ClassLoader loader) {
        if (!text.contains("@")) {
            return false;
        }
        // True if the text has the class name of the value or of an argument, followed by "@".
        boolean ofKnownObject = Stream.concat(Stream.of(value), Stream.of(args)).filter(Objects::nonNull)
                .anyMatch(object -> text.contains(object.getClass().getName() + "@"));
        // An e-mail address or a revision, such as shop@1a2b3c4, looks similar, so the part before the @ must name a
        // class.
        return ofKnownObject || ARRAY_TO_STRING.matcher(text).find()
                || DEFAULT_TO_STRING.matcher(text).results().anyMatch(match -> isClass(match.group(1), loader));
    }

    /**
     * Reports whether the name is that of a class. Generated classes, such as lambdas, have "$$" in their names, and no
     * file.
     */
    private static boolean isClass(String name, ClassLoader loader) {
        return name.contains("$$") || loader.getResource(ClassUtils.convertClassNameToResourcePath(name) + ".class") != null;
    }
}
