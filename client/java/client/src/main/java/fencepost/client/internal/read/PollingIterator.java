package fencepost.client.internal.read;

import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/** The blocking iterator of a watch or a mirror. */
final class PollingIterator<T> implements Iterator<T> {
    private final String what;
    private final BooleanSupplier await;
    private final Supplier<T> take;
    /** Whether hasNext has promised an element that next has not returned yet. */
    private boolean announced;

    /**
     * Creates the iterator.
     *
     * @param what names the source in errors, such as "watch"
     * @param await blocks until an element is ready, and returns false if the source is closed first
     * @param take returns that element
     */
    PollingIterator(String what, BooleanSupplier await, Supplier<T> take) {
        this.what = what;
        this.await = await;
        this.take = take;
    }

    @Override
    public boolean hasNext() {
        announced = announced || await.getAsBoolean();
        return announced;
    }

    @Override
    public T next() {
        if (!hasNext()) {
            throw new NoSuchElementException("the " + what + " is closed");
        }
        announced = false;
        return take.get();
    }
}
