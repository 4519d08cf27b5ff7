import java.io.IOException;
import java.lang.annotation.Retention;
import java.lang.annotation.Target;
import java.lang.module.ModuleDescriptor;
import java.lang.module.ModuleFinder;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.lang.reflect.Member;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Collections;
import java.util.Properties;
import java.util.Set;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.stream.Stream;

/** Prints what a program may rely on in the given jars, one fact a line. They must also be on the class path. */
public final class JavaSurface {
    /** Users implement these, so a new abstract method breaks their programs. The client implements the other interfaces. */
    private static final Set<String> IMPLEMENTED_BY_USERS = Set.of("Hooks", "Task", "Work");

    public static void main(String[] paths) throws IOException, ReflectiveOperationException {
        for (String path : paths) {
            try (JarFile jar = new JarFile(path)) {
                describeJar(jar, ModuleFinder.of(Path.of(path)).findAll().iterator().next().descriptor());
            }
        }
    }

    private static void describeJar(JarFile jar, ModuleDescriptor module) throws IOException, ReflectiveOperationException {
        Properties pom = new Properties();
        pom.load(jar.getInputStream(jar.stream().filter(entry -> entry.getName().endsWith("/pom.properties")).findAny().orElseThrow()));
        String artifact = pom.get("groupId") + ":" + pom.get("artifactId");
        System.out.println(artifact + " is the module " + module.name());
        for (JarEntry entry : Collections.list(jar.entries())) {
            String file = entry.getName();
            if (file.endsWith(".imports")) {
                new String(jar.getInputStream(entry).readAllBytes()).lines().forEach(line -> System.out.println(file + " lists " + line));
            } else if (file.endsWith(".class") && !file.endsWith("-info.class")) {
                Class<?> type = Class.forName(file.replace(".class", "").replace('/', '.'), false, ClassLoader.getSystemClassLoader());
                if (isExported(type, module) && isVisible(type)) {
                    print(type, "is in " + artifact);
                    describeType(type);
                }
            }
        }
    }

    private static boolean isExported(Class<?> type, ModuleDescriptor module) {
        return module.isAutomatic() || module.exports().stream().anyMatch(e -> !e.isQualified() && e.source().equals(type.getPackageName()));
    }

    private static boolean isVisible(Class<?> type) {
        return isVisible(type.getModifiers()) && (type.getEnclosingClass() == null || isVisible(type.getEnclosingClass()));
    }

    private static boolean isVisible(int modifiers) {
        return Modifier.isPublic(modifiers) || Modifier.isProtected(modifiers);
    }

    private static void describeType(Class<?> type) throws IllegalAccessException {
        print(type, "is declared as " + type.toGenericString());
        if (!type.isSealed()) {
            print(type, "is not sealed");
        }
        if (type.isRecord()) {
            print(type, "has the components " + Arrays.toString(type.getRecordComponents()));
        }
        if (type.isAnnotation()) {
            print(type, "has " + type.getAnnotation(Retention.class));
            Stream.of(type.getAnnotation(Target.class).value()).forEach(target -> print(type, "may annotate a " + target));
        }
        if (type.isAnnotation() || IMPLEMENTED_BY_USERS.contains(type.getSimpleName())) {
            Stream<Method> required = Stream.of(type.getMethods()).filter(m -> Modifier.isAbstract(m.getModifiers()) && m.getDefaultValue() == null);
            print(type, "requires only " + required.map(Method::getName).sorted().toList());
        }
        for (Constructor<?> constructor : type.getDeclaredConstructors()) {
            printMember(type, constructor, constructor.toGenericString());
        }
        describeInherited(type, type);
    }

    /** Prints what a type gets from base, which is the type itself or one of its supertypes. */
    private static void describeInherited(Class<?> type, Class<?> base) throws IllegalAccessException {
        if (isVisible(base)) {
            print(type, "is a " + base.getName());
        }
        if (base.getName().startsWith("fencepost.")) {
            describeMembers(type, base);
        }
        for (Class<?> parent : Stream.concat(Stream.ofNullable(base.getSuperclass()), Stream.of(base.getInterfaces())).toList()) {
            describeInherited(type, parent);
        }
    }

    private static void describeMembers(Class<?> type, Class<?> base) throws IllegalAccessException {
        for (Method method : base.getDeclaredMethods()) {
            Object value = method.getDefaultValue();
            printMember(type, method, method.toGenericString() + (value == null ? "" : " = " + Arrays.deepToString(new Object[] {value})));
        }
        for (Field field : base.getFields()) {
            // The compiler copies a constant into the user's program.
            boolean isConstant = Modifier.isStatic(field.getModifiers()) && (field.getType().isPrimitive() || field.getType() == String.class);
            printMember(type, field, field.toGenericString() + (isConstant ? " = " + field.get(null) : ""));
        }
    }

    /** Leaves out what no caller notices: which class declares the member, and how it is implemented. */
    private static void printMember(Class<?> type, Member member, String declaration) {
        if (isVisible(member.getModifiers()) && !member.isSynthetic()) {
            String unqualified = declaration.replace(member.getDeclaringClass().getName() + ".", "");
            print(type, "has " + unqualified.replaceAll("\\b(abstract|default|synchronized) ", ""));
        }
    }

    private static void print(Class<?> type, String fact) {
        System.out.println(type.getName() + " " + fact);
    }
}
