/** The client of fencepost, a lock service with fencing tokens. Start with {@link fencepost.client.Fencepost}. */
@SuppressWarnings("module") // the modules that are named here are compiled later
module fencepost.client {
    exports fencepost.client;
    // These internal packages are visible only to fencepost's own modules for JUnit and JDBC.
    exports fencepost.client.internal.json to fencepost.junit;
    exports fencepost.client.internal.shared to fencepost.jdbc, fencepost.junit;
}
