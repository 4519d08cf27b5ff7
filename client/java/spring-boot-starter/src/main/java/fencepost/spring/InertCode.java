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
 * Recognizes a class that only hands out values, so it needs no proxy, which would break a cast to it.
 * Its fields can't show that, because code can reach a database through a static field. So this reads which methods it calls.
 */
final class InertCode {
    private static final Pattern VALUE_TYPES = Pattern.compile("\\[.*|java/(math/.*|time/.*|io/OutputStream"
            + "|lang/(Object|Record|Enum|String|StringBuilder|Math|Integer|Long|Double|Boolean|\\w*Exception)"
            + "|lang/(runtime/ObjectMethods|invoke/StringConcatFactory)|util/(Objects|Arrays|List|Set|Map|Optional|UUID))");

    private InertCode() {
    }

    static boolean isInert(Class<?> type) {
        try (var code = new DataInputStream(new ClassPathResource(ClassUtils.getClassFileName(type), type).getInputStream())) {
            return !inheritsCode(type) && callsOnlyValues(type.getName().replace('.', '/'), code);
        } catch (IOException unreadable) {
            return false;
        }
    }

    /** A superclass needs no check here, because the call of its constructor shows it. */
    private static boolean inheritsCode(Class<?> type) {
        return Stream.of(type.getMethods()).filter(Method::isDefault)
                .anyMatch(method -> !method.getDeclaringClass().getName().startsWith("java."));
    }

    /** Goes through the constant pool, whose tags are in section 4.4 of the JVM's specification. */
    private static boolean callsOnlyValues(String self, DataInputStream code) throws IOException {
        code.skipNBytes(8); // the magic number and the version
        String[] texts = new String[code.readUnsignedShort()];
        int[] links = new int[texts.length];
        IntStream.Builder calls = IntStream.builder();
        for (int item = 1; item < texts.length; item++) {
            switch (code.readByte()) {
                case 1 -> texts[item] = code.readUTF();
                case 10, 11 -> calls.add(code.readInt()); // a method: the items of its class and its signature
                case 7, 8, 16 -> links[item] = code.readUnsignedShort(); // a class links to its name
                case 3, 4, 9, 12, 17, 18 -> links[item] = code.readInt() & 0xFFFF; // a signature links to its types
                case 5, 6 -> links[++item] = (int) code.readLong(); // a long or a double takes two items
                case 15 -> code.skipNBytes(3); // a handle, whose method is an item of its own
                default -> throw new IOException("unknown tag");
            }
        }
        return calls.build().allMatch(call -> {
            String owner = texts[links[call >>> 16]];
            String signature = texts[links[call & 0xFFFF]];
            return (owner.equals(self) || VALUE_TYPES.matcher(owner).matches()) && !signature.contains("java/util/function/");
        });
    }
}
