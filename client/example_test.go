package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"strconv"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/memcluster"
)

// endpoints are those of a cluster that runs for the example; a program has them
// from its configuration.
func endpoints() (urls []string, stop func()) {
	cluster := memcluster.New()
	stop = cluster.Close
	for _, name := range []string{"n1", "n2", "n3"} {
		api := httpapi.New(cluster.Node(name), httpapi.Options{})
		s, others := httptest.NewServer(api), stop
		urls, stop = append(urls, s.URL), func() { api.Close(); s.Close(); others() }
	}
	return urls, stop
}

// Workers of which one leads at a time. What the leader does carries its token; who
// has been replaced without having noticed is refused.
func ExampleElection() {
	urls, stop := endpoints()
	defer stop()

	worker := func(name string, work func(ctx context.Context, c *client.Client, l *client.Lease) error) error {
		c, err := client.New(urls)
		if err != nil {
			return err
		}
		defer c.Close()
		e := client.NewElection(c, "leaders/billing", client.TTL(5*time.Second))
		// A service's work returns only when its context ends. Run then campaigns again if the lease was lost.
		return e.Run(context.Background(), name, func(ctx context.Context, l *client.Lease) error { return work(ctx, c, l) })
	}

	for _, name := range []string{"first", "second"} {
		err := worker(name, func(ctx context.Context, c *client.Client, l *client.Lease) error {
			for leader, err := range client.NewElection(c, "leaders/billing").Observe(ctx) {
				if err != nil {
					return err
				}
				fmt.Println("the leader is", leader.Value, leader.Token == l.Token())
				break
			}
			_, err := c.Put(ctx, "billing/owner", []byte(name), l.Guard(client.Held))
			return err
		})
		if err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// the leader is first true
	// the leader is second true
}

// A guarded read-modify-write. The lease keeps others out, the token keeps out
// those who have lost it and do not know, and the version catches a write of one's
// own whose outcome was unknown.
func ExampleLease_Guard() {
	urls, stop := endpoints()
	defer stop()
	c, err := client.New(urls)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	add := func(ctx context.Context, l *client.Lease, n int) error {
		write, old := l.Guard(client.Held).IfAbsent(), 0
		k, err := c.Get(ctx, "accounts/7")
		switch {
		case err == nil:
			if old, err = strconv.Atoi(string(k.Value)); err != nil {
				return err
			}
			write = write.If(k.Version)
		case !errors.Is(err, client.ErrNotFound):
			return err
		}
		_, err = c.Put(ctx, "accounts/7", []byte(strconv.Itoa(old+n)), write)
		return err
	}

	ctx := context.Background()
	for _, n := range []int{100, -30} {
		err := c.Do(ctx, "accounts/7", func(ctx context.Context, l *client.Lease) error { return add(ctx, l, n) },
			client.Wait(10*time.Second))
		if err != nil {
			fmt.Println(err)
		}
	}
	k, err := c.Get(ctx, "accounts/7")
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println("balance", string(k.Value))

	// One who held it before, and went on without a look at anything:
	old, err := c.Acquire(ctx, "accounts/7")
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := old.Release(ctx); err != nil {
		fmt.Println(err)
	}
	if _, err := c.Grant(ctx, "accounts/7"); err != nil {
		fmt.Println(err)
	}
	_, err = c.Put(ctx, "accounts/7", []byte("0"), client.Write{Token: old.Token()})
	fmt.Println("refused:", errors.Is(err, client.ErrStale))
	// Output:
	// balance 70
	// refused: true
}

// A semaphore: at most two of five at a time, first come, first served.
func ExampleSlots() {
	urls, stop := endpoints()
	defer stop()
	c, err := client.New(urls)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	var mu sync.Mutex
	var now, most, done int
	var all sync.WaitGroup
	for range 5 {
		all.Go(func() {
			err := c.Do(context.Background(), "licences/render", func(context.Context, *client.Lease) error {
				mu.Lock()
				now, done = now+1, done+1
				most = max(most, now)
				mu.Unlock()
				time.Sleep(10 * time.Millisecond) // the work
				mu.Lock()
				now--
				mu.Unlock()
				return nil
			}, client.Slots(2), client.Wait(time.Minute))
			if err != nil {
				fmt.Println(err)
			}
		})
	}
	all.Wait()
	fmt.Println(done, "were served, never more than 2 at a time:", most <= 2)
	// Output: 5 were served, never more than 2 at a time: true
}

// Several keys in one step: all of it happens, or nothing.
func ExampleLease_Txn() {
	urls, stop := endpoints()
	defer stop()
	c, err := client.New(urls)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	err = c.Do(context.Background(), "accounts", func(ctx context.Context, l *client.Lease) error {
		_, err := l.Txn(ctx, client.Held,
			client.CheckOp("accounts/closed", 0), // nobody has closed the books
			client.PutOp("accounts/a", []byte("70")),
			client.PutOp("accounts/b", []byte("30")))
		return err
	})
	var refused *client.Error
	fmt.Println(err, errors.As(err, &refused))
	// Output: <nil> false
}
