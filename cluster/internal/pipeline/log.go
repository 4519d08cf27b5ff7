package pipeline

import "github.com/hashicorp/go-hclog"

// Quiet wraps Raft's logger, so that its lines about the start, the end and the failure of a pipeline appear only at
// level debug. All three are routine. No lasting fault is hidden: after a pipeline fails, Raft sends a single append,
// and logs the failure of that one.
func Quiet(log hclog.Logger) hclog.Logger { return quietLogger{log} }

type quietLogger struct{ hclog.Logger }

func (l quietLogger) Info(message string, args ...any)  { l.Log(hclog.Info, message, args...) }
func (l quietLogger) Error(message string, args ...any) { l.Log(hclog.Error, message, args...) }

func (l quietLogger) Log(level hclog.Level, message string, args ...any) {
	switch message {
	case "pipelining replication", "aborting pipeline replication", "failed to pipeline appendEntries":
		level = hclog.Debug
	}
	l.Logger.Log(level, message, args...)
}
