package fencepost.spring;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.asm.ClassReader;
import org.springframework.util.ClassUtils;

/**
 * Recognizes a class that only hands out values, so it needs no proxy, which would break a cast to it.
 * Its fields can't show that, because code can reach a database through a static field. So this reads which methods it calls.
 */
final class InertCode {
    private static final int METHOD_TAG = 10;
    private static final int INTERFACE_METHOD_TAG = 11;
    private static final Pattern VALUE_TYPES = Pattern.compile("\\[.*|java/(math/.*|time/.*|io/OutputStream"
            + "|lang/(Object|Record|Enum|String|StringBuilder|Math|Integer|Long|Double|Boolean|\\w*Exception)"
            + "|lang/(runtime/ObjectMethods|invoke/StringConcatFactory)|util/(Objects|Arrays|List|Set|Map|Optional|UUID))");
    private static final ClassValue<Boolean> INERT = new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
            try (InputStream code = type.getResourceAsStream(ClassUtils.getClassFileName(type))) {
                return code != null && !inheritsCode(type) && callsOnlyValues(new ClassReader(code));
            } catch (IOException | IllegalArgumentException unreadable) {
                return false;
            }
        }
    };

    private InertCode() {
    }

    static boolean isInert(Class<?> type) {
        return INERT.get(type);
    }

    /** A superclass needs no check here, because the call of its constructor shows it. */
    private static boolean inheritsCode(Class<?> type) {
        return Stream.of(type.getMethods()).filter(Method::isDefault)
                .anyMatch(method -> !method.getDeclaringClass().getName().startsWith("java."));
    }

    /** Goes through the constant pool, which section 4.4 of the JVM's specification describes. */
    private static boolean callsOnlyValues(ClassReader code) {
        char[] buffer = new char[code.getMaxStringLength()];
        for (int item = 1; item < code.getItemCount(); item++) {
            int offset = code.getItem(item);
            int tag = offset == 0 ? 0 : code.readByte(offset - 1);
            if (tag == METHOD_TAG || tag == INTERFACE_METHOD_TAG) {
                String owner = code.readClass(offset, buffer);
                String signature = code.readUTF8(code.getItem(code.readUnsignedShort(offset + 2)) + 2, buffer);
                boolean known = owner.equals(code.getClassName()) || VALUE_TYPES.matcher(owner).matches();
                if (!known || signature.contains("java/util/function/")) {
                    return false;
                }
            }
        }
        return true;
    }
}
