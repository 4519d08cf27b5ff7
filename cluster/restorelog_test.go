package cluster

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/internal/restore"
	"fencepost/fsm/fsmpb"
)

// failingCommit accepts all of a restore but its commit, without proposing anything.
type failingCommit struct {
	restoringLeader
	code fsmpb.Code
	err  error
}

func (l failingCommit) Propose(_ context.Context, c *fsmpb.Command) (*fsmpb.Outcome, uint64, error) {
	if c.GetRestoreCommit() == nil {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_OK}, 0, nil
	}
	return &fsmpb.Outcome{Code: l.code}, 0, l.err
}

func TestP10_TheLogTellsARefusedRestoreFromAnUnknownOne(t *testing.T) {
	const refused, unknown = "restore refused", "restore outcome unknown"
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		saved := l.backedUp()
		spool, err := l.Spool(bytes.NewReader(saved), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer spool.Close()
		for _, tt := range []struct {
			err  error      // of proposing the commit
			code fsmpb.Code // the commit's outcome, if err is nil
			want string
		}{
			{err: ErrNoLeader, want: refused},
			{err: ErrOverloaded, want: refused},
			{err: ErrShuttingDown, want: refused},
			{code: fsmpb.Code_CODE_KEY_EXPIRED, want: refused},
			{err: ErrOutcomeUnknown, want: unknown},
		} {
			var log strings.Builder
			cfg := restore.Config{Logger: hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Warn}), WallClock: l.cfg.WallClock}
			leader := failingCommit{restoringLeader{l.proposer, l.peers}, tt.code, tt.err}
			rs := restore.New(cfg, l.identity, l.life, l.machine, l.quotas, leader)

			_, err := rs.Restore(t.Context(), spool, RestoreOptions{})

			if got := log.String(); err == nil || !strings.Contains(got, tt.want) || strings.Count(got, "\n") != 1 {
				t.Errorf("after %v: got the log %q, want one line with %q", err, got, tt.want)
			}
		}
	})
}
