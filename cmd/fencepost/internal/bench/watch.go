package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// This file has the work "watch", which measures the time from a write until its event arrives. It also opens the
// watches of Config.StoppedReaders, which nobody reads.

const workWatch = "watch"

// An ownWatch is a watch on a worker's own key.
type ownWatch struct {
	indexes chan uint64 // the index of each event; closed when the watch is closed
	err     error       // why the watch was closed; valid once indexes is closed
	cancel  context.CancelFunc
}

// openOwnWatch starts watching key. It returns once the watch has begun, so that no later event can be missed.
func openOwnWatch(ctx context.Context, api *client.Client, key string) (*ownWatch, error) {
	w, begun := &ownWatch{indexes: make(chan uint64, 1)}, make(chan struct{})
	ctx, w.cancel = context.WithCancel(ctx)
	go func() {
		defer close(w.indexes)
		for e, err := range api.Watch(ctx, client.Watch{Prefix: key, Kinds: []string{wire.WatchKV}, Begun: func() { close(begun) }}) {
			w.err = err
			if err == nil && e.Key == key {
				w.indexes <- e.Index
			}
		}
	}()
	select {
	case <-begun:
		return w, nil
	// An event also proves that the watch has begun. A closed channel means that the watch has failed.
	case _, open := <-w.indexes:
		if open {
			return w, nil
		}
		return w, w.err
	}
}

func (w *ownWatch) close() {
	w.cancel()
	for range w.indexes { // drain the channel until the watch's goroutine has closed it
	}
}

// writeAndAwaitEvent writes the worker's key, and waits until the worker's watch delivers that write.
func (w *worker) writeAndAwaitEvent(ctx context.Context) error {
	version, err := w.write(ctx)
	if err != nil {
		return err
	}
	for timeout := time.After(callTimeout); ; {
		select {
		case index, open := <-w.watch.indexes:
			if !open {
				return fmt.Errorf("the watch ended: %w", w.watch.err)
			}
			if index >= version { // a key's version is the index of the entry that wrote it
				return nil
			}
		case <-timeout:
			return errors.New("the watch did not report a write within " + callTimeout.String())
		}
	}
}

// A stopped reader is a watch that nobody reads, like that of a stalled client. stoppedReadBytes is the size of its
// receive buffer. It is small, so that the server's writes soon block.
const stoppedReadBytes = 4 << 10

// openStoppedReaders opens n watches of all events, and reads only their response headers. closeAll closes them.
func openStoppedReaders(ctx context.Context, s cellSetup, n int) (closeAll func(), err error) {
	conf, err := s.tls()
	if err != nil && n > 0 { // without readers, the TLS settings are not needed
		return nil, err
	}
	ctx, closeAll = context.WithCancel(ctx)
	t := &http.Transport{
		TLSClientConfig: conf, ReadBufferSize: stoppedReadBytes,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if tcp, ok := conn.(*net.TCPConn); ok {
				err = tcp.SetReadBuffer(stoppedReadBytes)
			}
			return conn, err
		},
	}
	for range n {
		if _, err := s.get(ctx, t, "/v1/watch"); err != nil { // cancelling ctx closes the response's body
			closeAll()
			return nil, fmt.Errorf("bench: a stopped reader: %w", err)
		}
	}
	return closeAll, nil
}
