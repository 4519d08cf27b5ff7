package fencepost.spring;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import org.springframework.asm.ClassReader;
import org.springframework.asm.ClassVisitor;
import org.springframework.asm.MethodVisitor;
import org.springframework.asm.Opcodes;
import org.springframework.asm.SpringAsmInfo;
import org.springframework.asm.Type;
import org.springframework.util.ClassUtils;

/**
 * Finds a return statement that starts a task on CompletableFuture's default executor, as {@code return supplyAsync(task)} does.
 * Nothing can fence or stop that task, and the signature is the same as with a safe {@code completedFuture}.
 * So only the bytecode shows the mistake before it commits. {@link DeferredWork} reports the other forms afterwards.
 */
final class DefaultExecutorCheck extends MethodVisitor {
    private static final Type FUTURE = Type.getType(CompletableFuture.class);

    /** Whether the current expression is such a task's future, or a stage that depends on it. */
    private boolean onStack;
    /** The compiler checks the receiver of a method reference for null, and pops the result in the middle of the expression. */
    private boolean afterNullCheck;
    private boolean returned;

    private DefaultExecutorCheck() {
        super(SpringAsmInfo.ASM_VERSION);
    }

    /** Returns false if the class file can't be read. */
    static boolean findsTaskIn(Method method) {
        if (!method.getReturnType().isAssignableFrom(CompletableFuture.class)) {
            return false;
        }
        DefaultExecutorCheck check = new DefaultExecutorCheck();
        ClassVisitor methods = new ClassVisitor(SpringAsmInfo.ASM_VERSION) {
            @Override
            public MethodVisitor visitMethod(int access, String name, String descriptor, String signature, String[] exceptions) {
                return name.equals(method.getName()) && descriptor.equals(Type.getMethodDescriptor(method)) ? check : null;
            }
        };
        Class<?> type = method.getDeclaringClass();
        try (InputStream file = type.getResourceAsStream(ClassUtils.getClassFileName(type))) {
            new ClassReader(file).accept(methods, ClassReader.SKIP_DEBUG);
        } catch (IOException | IllegalArgumentException e) {
            return false;
        }
        return check.returned;
    }

    @Override
    public void visitMethodInsn(int opcode, String owner, String name, String descriptor, boolean isInterface) {
        afterNullCheck = name.equals("requireNonNull");
        if (owner.equals(FUTURE.getInternalName()) && Type.getReturnType(descriptor).equals(FUTURE)) {
            onStack |= name.endsWith("Async") && !descriptor.contains(Type.getDescriptor(Executor.class));
        } else if (!afterNullCheck) {
            onStack = false; // this call may wait for the task
        }
    }

    @Override
    public void visitInsn(int opcode) {
        if (opcode == Opcodes.ARETURN) {
            returned |= onStack;
        } else if (opcode == Opcodes.AASTORE || opcode == Opcodes.POP && !afterNullCheck) {
            onStack = false;
        }
    }

    @Override
    public void visitVarInsn(int opcode, int variable) {
        if (opcode == Opcodes.ASTORE) {
            onStack = false;
        }
    }

    @Override
    public void visitFieldInsn(int opcode, String owner, String name, String descriptor) {
        if (opcode == Opcodes.PUTFIELD || opcode == Opcodes.PUTSTATIC) {
            onStack = false;
        }
    }
}
