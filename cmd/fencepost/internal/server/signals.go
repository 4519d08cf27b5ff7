package server

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/hashicorp/go-hclog"
)

// CatchSignals keeps SIGHUP and SIGPIPE from killing the process, until stop is called.
//   - SIGHUP asks the node to reload its files. It is buffered in hangups until the node can do that. So call
//     CatchSignals early in the start, before anything slow.
//   - SIGPIPE arrives when the reader of the log has closed its pipe, and is discarded.
//
// SIGUSR1 and SIGUSR2 need no handling, because Go ignores them already.
func CatchSignals() (hangups <-chan os.Signal, stop func()) {
	hup, pipe := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	signal.Notify(pipe, syscall.SIGPIPE)
	return hup, func() {
		signal.Stop(hup)
		signal.Stop(pipe)
	}
}

// stopOnHangup returns a context that is cancelled by SIGHUP, which arrives when the terminal is closed. If SIGHUP is
// ignored, as under nohup, it stays ignored.
func stopOnHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

// surviveBrokenPipes catches SIGPIPE until stop is called. If the reader of stdout or stderr has closed its pipe, a
// write then fails instead of killing the process.
func surviveBrokenPipes() (stop func()) {
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE)
	return func() { signal.Stop(pipe) }
}

// A reloader reloads one kind of a node's files: the permissions, or the TLS files of one port.
type reloader struct {
	use    string // "permissions", "http" or "raft", as in the metric fencepost_file_rejected
	reload func() error
}

// reloadOnHangup runs all reloaders at each SIGHUP, until ctx is done. It runs in a goroutine of its own. A stopping
// server does not wait for that goroutine, because reading a file can hang.
func reloadOnHangup(ctx context.Context, hangups <-chan os.Signal, log hclog.Logger, reloaders []reloader) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-hangups:
		}
		if len(reloaders) == 0 {
			log.Info("SIGHUP: there are no certificates or permissions to reload; other settings need a restart")
			continue
		}
		log.Info("SIGHUP: reloading certificates and permissions; other settings need a restart")
		for _, r := range reloaders {
			if err := r.reload(); err != nil {
				log.Error("reloading failed: the last good version stays in use", "use", r.use, "error", err)
			} else {
				log.Info("reloaded", "use", r.use)
			}
		}
	}
}
