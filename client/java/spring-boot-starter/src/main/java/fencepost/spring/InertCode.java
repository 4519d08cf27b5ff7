package fencepost.spring;

import java.io.DataInputStream;
import java.io.IOException;
import java.lang.reflect.Method;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.springframework.core.io.ClassPathResource;
import org.springframework.util.ClassUtils;

/**
 * Recognizes an <i>inert</i> class: one that only returns values, and so can't reach a database. {@link LazyResult}
 * puts no proxy around an inert result, because a proxy would break a cast to the result's class.
 *
 * <p>A class's fields don't show whether it is inert, since code can reach a database through a static field. So this
 * reads the class file to see which methods the class calls.
 */
final class InertCode {
    /** Matches the JVM's internal names of the types that an inert class may call. Names that start with "[" are arrays. */
    private static final Pattern VALUE_TYPES = Pattern.compile("\\[.*|java/(math/.*|time/.*|io/OutputStream"
            + "|lang/(Object|Record|Enum|String|StringBuilder|Math|Integer|Long|Double|Boolean|\\w*Exception)"
            + "|lang/(runtime/ObjectMethods|invoke/StringConcatFactory)|util/(Objects|Arrays|List|Set|Map|Optional|UUID))");

    private InertCode() {
    }

    /** Reports whether the class is inert. It returns false if the class file can't be read, as for a lambda. */
    static boolean isInert(Class<?> type) {
        try (var code = new DataInputStream(new ClassPathResource(ClassUtils.getClassFileName(type), type).getInputStream())) {
            return !inheritsCode(type) && callsOnlyValues(type.getName().replace('.', '/'), code);
        } catch (IOException unreadable) {
            return false;
        }
    }

    /**
     * Reports whether the type has a default method from outside the JDK. A superclass needs no check here, because
     * {@link #callsOnlyValues} sees the call of its constructor.
     */
    private static boolean inheritsCode(Class<?> type) {
        return Stream.of(type.getMethods()).filter(Method::isDefault)
                .anyMatch(method -> !method.getDeclaringClass().getName().startsWith("java."));
    }

    /**
     * Reports whether the class named {@code self} calls only its own methods and those of VALUE_TYPES, and none with a
     * java.util.function type in its signature. It reads the class file's constant pool, whose tags are defined in
     * section 4.4 of the JVM specification.
     */
    private static boolean callsOnlyValues(String self, DataInputStream code) throws IOException {
        code.skipNBytes(8); // the magic number and the version
        // The pool's entries ("items") refer to each other by index. For each item, texts has its string if it is one,
        // and links has the index of the item that it refers to. Each int in calls is a method reference, with the
        // index of its class in the high 16 bits, and that of its name and type in the low 16 bits.
        String[] texts = new String[code.readUnsignedShort()];
        int[] links = new int[texts.length];
        IntStream.Builder calls = IntStream.builder();
        for (int item = 1; item < texts.length; item++) {
            switch (code.readByte()) {
                case 1 -> texts[item] = code.readUTF();
                case 10, 11 -> calls.add(code.readInt()); // a method reference
                // A class (7) refers to its name. Tags 8 and 16 only have the same size.
                case 7, 8, 16 -> links[item] = code.readUnsignedShort();
                // A name and type (12) refers to its signature in the low 16 bits. The other tags only have the same
                // size.
                case 3, 4, 9, 12, 17, 18 -> links[item] = code.readInt() & 0xFFFF;
                case 5, 6 -> links[++item] = (int) code.readLong(); // a long or a double takes two items
                case 15 -> code.skipNBytes(3); // a method handle, whose method reference is a separate item
                default -> throw new IOException("unknown tag");
            }
        }
        return calls.build().allMatch(call -> {
            // The class that has the called method, and the method's parameter and result types.
            String owner = texts[links[call >>> 16]];
            String signature = texts[links[call & 0xFFFF]];
            return (owner.equals(self) || VALUE_TYPES.matcher(owner).matches()) && !signature.contains("java/util/function/");
        });
    }
}
