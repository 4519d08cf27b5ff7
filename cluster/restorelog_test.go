package cluster

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/fsm/fsmpb"
)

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
			cfg := *l.restores.cfg
			cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Warn})
			rs := l.restores // only this test's goroutine uses it
			rs.cfg = &cfg
			rs.propose = func(_ context.Context, _ time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
				if c.GetRestoreCommit() == nil {
					return Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{Code: fsmpb.Code_CODE_OK}}, nil
				}
				return Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{Code: tt.code}}, tt.err
			}

			_, err := rs.Restore(t.Context(), spool, RestoreOptions{})

			if got := log.String(); err == nil || !strings.Contains(got, tt.want) || strings.Count(got, "\n") != 1 {
				t.Errorf("after %v: got the log %q, want one line with %q", err, got, tt.want)
			}
		}
	})
}
