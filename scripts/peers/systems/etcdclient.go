//go:build etcd

package systems

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"fencepost/scripts/peers/load"
)

// Connect returns a client of the leader. All its locks belong to one session, which is created here.
func (e *Etcd) Connect(ctx context.Context, leader string) (load.Client, error) {
	conn, err := dialEtcd(leader)
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(conn, concurrency.WithContext(ctx))
	if err != nil {
		closeEtcd(conn)
		return nil, err
	}
	return &etcdClient{conn: conn, session: session}, nil
}

// Keep holds a mutex with a client and a session of its own.
func (e *Etcd) Keep(ctx context.Context, name string) (end func() error, err error) {
	conn, err := dialEtcd(e.Addresses()...)
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(conn, concurrency.WithContext(ctx), concurrency.WithTTL(int(load.HoldTTL.Seconds())))
	if err != nil {
		closeEtcd(conn)
		return nil, err
	}
	holder := &etcdClient{conn: conn, session: session}
	if _, err := holder.Acquire(ctx, name); err != nil {
		return nil, errors.Join(err, holder.Close())
	}
	return holder.Close, nil // revoking a lease fails if it has expired
}

// Mirror reads the prefix with a client of its own, and then watches it from that revision on.
func (e *Etcd) Mirror(ctx context.Context, address, prefix, key string, onValue func([]byte)) error {
	conn, err := dialEtcd(address)
	if err != nil {
		return err
	}
	defer closeEtcd(conn)
	present, err := conn.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	changes := conn.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(present.Header.Revision+1))
	for _, kv := range present.Kvs {
		if string(kv.Key) == key {
			onValue(kv.Value)
		}
	}
	for response := range changes {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if string(event.Kv.Key) == key {
				onValue(event.Kv.Value)
			}
		}
	}
	return errors.New("the watch was closed")
}

func dialEtcd(addresses ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: addresses, Logger: zap.NewNop()})
}

// closeEtcd drops the error of Close, which reports the client's own cancellation.
func closeEtcd(conn *clientv3.Client) { _ = conn.Close() }

type etcdClient struct {
	conn    *clientv3.Client
	session *concurrency.Session
}

func (c *etcdClient) Prepare(string) error { return nil }

func (c *etcdClient) Acquire(ctx context.Context, name string) (load.Lock, error) {
	mutex := concurrency.NewMutex(c.session, name)
	if err := mutex.TryLock(ctx); err != nil {
		return nil, err
	}
	return &etcdLock{conn: c.conn, mutex: mutex}, nil
}

func (c *etcdClient) Wait(ctx context.Context, name string) (load.Lock, error) {
	mutex := concurrency.NewMutex(c.session, name)
	return &etcdLock{conn: c.conn, mutex: mutex}, mutex.Lock(ctx)
}

func (c *etcdClient) Read(ctx context.Context, key string) error {
	response, err := c.conn.Get(ctx, key)
	if err == nil && response.Count == 0 {
		return fmt.Errorf("key %s does not exist", key)
	}
	return err
}

// Close revokes the session's lease, which would otherwise expire during somebody's turn.
func (c *etcdClient) Close() error {
	defer closeEtcd(c.conn)
	return c.session.Close()
}

type etcdLock struct {
	conn  *clientv3.Client
	mutex *concurrency.Mutex
}

func (l *etcdLock) Write(ctx context.Context, key string, value []byte) error {
	response, err := l.conn.Txn(ctx).If(l.mutex.IsOwner()).Then(clientv3.OpPut(key, string(value))).Commit()
	if err == nil && !response.Succeeded {
		return errors.New("the lock is no longer held")
	}
	return err
}

func (l *etcdLock) Release(ctx context.Context) error { return l.mutex.Unlock(ctx) }
