package fencepost.benchmark;

import fencepost.client.Fencepost;
import fencepost.client.LeaseRequest;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Function;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.ExponentialBackoffRetry;

/**
 * Threads take and free locks: with this client on fencepost, or with Curator on ZooKeeper.
 * Each thread has a lock of its own, and all share one client.
 *
 * <p>{@code make bench-peers} runs this program. scripts/peers/systems/program.go describes its input and output.
 */
public final class LockRate {
    /** A lock of one of the systems. */
    private interface Lock {
        void takeAndFree() throws Exception;
    }

    private LockRate() { }

    /** Measures one turn for each line of the standard input. */
    public static void main(String[] args) throws Exception {
        String peer = System.getenv("PEER_ADDRESS");
        if (peer == null) {
            try (Fencepost fencepost = Fencepost.builder().build()) {
                serve(name -> fencepostLock(fencepost, name));
            }
        } else {
            try (CuratorFramework curator = connect(peer)) {
                serve(name -> curatorLock(curator, name));
            }
        }
    }

    private static Lock fencepostLock(Fencepost fencepost, String name) {
        LeaseRequest request = fencepost.lease(name).waitForever();
        return () -> request.acquire().close();
    }

    private static Lock curatorLock(CuratorFramework curator, String name) {
        InterProcessMutex mutex = new InterProcessMutex(curator, "/" + name);
        return () -> {
            mutex.acquire();
            mutex.release();
        };
    }

    private static CuratorFramework connect(String address) {
        CuratorFramework curator = CuratorFrameworkFactory.builder()
                .connectString(address).ensembleTracker(false).retryPolicy(new ExponentialBackoffRetry(100, 5)).build();
        curator.start();
        return curator;
    }

    private static void serve(Function<String, Lock> system) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] fields = line.split(" ");
            int threads = Integer.parseInt(fields[0]);
            Duration time = Duration.ofNanos(Math.round(Double.parseDouble(fields[1]) * 1e9));
            System.out.println(rate(system, threads, time));
        }
    }

    /** Returns how many locks all threads together take and free in a second. */
    private static double rate(Function<String, Lock> system, int threads, Duration time) throws Exception {
        long began = System.nanoTime();
        List<Callable<Long>> loops = new ArrayList<>();
        for (int thread = 0; thread < threads; thread++) {
            Lock lock = system.apply("java/" + thread);
            loops.add(() -> repeat(lock, began + time.toNanos()));
        }
        ExecutorService pool = Executors.newFixedThreadPool(threads);
        try {
            long count = 0;
            for (Future<Long> loop : pool.invokeAll(loops)) {
                count += loop.get();
            }
            return count * 1e9 / (System.nanoTime() - began);
        } finally {
            pool.shutdown();
        }
    }

    private static long repeat(Lock lock, long end) throws Exception {
        long count = 0;
        do {
            lock.takeAndFree();
            count++;
        } while (System.nanoTime() - end < 0);
        return count;
    }
}
