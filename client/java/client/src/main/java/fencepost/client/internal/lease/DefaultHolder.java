package fencepost.client.internal.lease;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;

/** The holder label that is used if the program sets none: the host's name and the process ID. */
final class DefaultHolder {
    static final String NAME = hostName() + "/" + ProcessHandle.current().pid();

    private DefaultHolder() { }

    /** Returns the host's name. It tries Linux's /proc first, because InetAddress can block on DNS. */
    private static String hostName() {
        try {
            return Files.readAllLines(Path.of("/proc/sys/kernel/hostname")).get(0);
        } catch (IOException notLinux) {
            try {
                return InetAddress.getLocalHost().getHostName();
            } catch (UnknownHostException e) {
                return "localhost";
            }
        }
    }
}
