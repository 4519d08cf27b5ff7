package server

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/hashicorp/go-hclog"
)

// CatchSignals keeps SIGHUP and SIGPIPE from killing the process, until stop is called. Call it before
// anything slow: a SIGHUP waits in hangups until the node can act on it. SIGPIPE comes when the
// reader of the log has gone. Go ignores SIGUSR1 and SIGUSR2 by itself.
func CatchSignals() (hangups <-chan os.Signal, stop func()) {
	hup, pipe := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	signal.Notify(pipe, syscall.SIGPIPE)
	return hup, func() {
		signal.Stop(hup)
		signal.Stop(pipe)
	}
}

// stopOnHangup ends ctx when the terminal is closed, unless the process runs under nohup.
func stopOnHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

// surviveBrokenPipes makes a write to stdout or stderr fail when its reader has gone, instead of
// killing the process, until stop is called.
func surviveBrokenPipes() (stop func()) {
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE)
	return func() { signal.Stop(pipe) }
}

// A reloader reads a node's files of one use again.
type reloader struct {
	use    string // as in the metric fencepost_file_rejected
	reload func() error
}

// reloadOnHangup reloads at each SIGHUP, until ctx ends. Nobody waits for it, since reading a file can hang.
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
