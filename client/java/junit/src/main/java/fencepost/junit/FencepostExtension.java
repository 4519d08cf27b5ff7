package fencepost.junit;

import fencepost.client.Fencepost;
import fencepost.client.Lease;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/**
 * Gives JUnit tests a {@link FencepostServer}. In an instance field, each test gets a fresh node.
 * In a static field, the tests of the class share one. If Spring reuses a cached context for several tests, the Spring Boot
 * starter's client in that context switches to each new node.
 *
 * <pre>{@code
 * @RegisterExtension
 * final FencepostExtension fencepost = new FencepostExtension();
 * }</pre>
 */
public final class FencepostExtension implements BeforeAllCallback, AfterAllCallback, BeforeEachCallback, AfterEachCallback {
    private volatile FencepostServer server;
    /**
     * JUnit's unique ID of the class or test that has started the server. Only the end of that class or test stops the
     * server, so nested classes and their tests leave it running.
     */
    private volatile String owner;

    /** Makes the extension. JUnit starts its node. */
    public FencepostExtension() {
    }

    /**
     * Returns the server.
     *
     * @throws IllegalStateException if no test is running
     */
    public FencepostServer server() {
        FencepostServer running = server;
        if (running == null) {
            throw new IllegalStateException("the node is not running: put the extension into a field with @RegisterExtension, "
                    + "and make that static if @BeforeAll needs the node");
        }
        return running;
    }

    /** Returns the URL of the node. */
    public String endpoint() {
        return server().endpoint();
    }

    /** Returns a client of the node, which is closed when the node stops. */
    public Fencepost client() {
        return server().client();
    }

    /** Takes a lease away from its holders. See {@link FencepostServer#revoke(String)}. */
    public void revoke(String name) {
        server().revoke(name);
    }

    /**
     * Gives a lease to a new holder without telling the old one, and returns the new holder's lease. See
     * {@link FencepostServer#replace(String)}.
     */
    public Lease replace(String name) {
        return server().replace(name);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        start(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        start(context);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        stop(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        stop(context);
    }

    private void start(ExtensionContext context) {
        if (server == null) {
            server = FencepostServer.start();
            owner = context.getUniqueId();
        }
    }

    private void stop(ExtensionContext context) {
        FencepostServer running = server;
        if (running != null && context.getUniqueId().equals(owner)) {
            server = null;
            running.close();
        }
    }
}
