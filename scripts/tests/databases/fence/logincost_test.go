package fence

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/must"
)

// BenchmarkLoginFence compares a fenced database with an unfenced one, in turns, and reports medians.
func BenchmarkLoginFence(b *testing.B) {
	server := startWithRoles(b, tools.Postgres(b, "18"), "--autovacuum=off")
	unfenced := server.create(b)
	d := server.create(b).protect()
	options := d.takeOver()
	rows := strings.Repeat("1\n", 200_000)
	for name, write := range map[string]func(session){
		"inserts": func(s session) {
			for range 2000 {
				s.do("INSERT INTO orders VALUES (1)")
			}
		},
		"COPY": func(s session) { must.Get(s.CopyFrom(b.Context(), strings.NewReader(rows), "COPY orders FROM STDIN")) },
	} {
		b.Run(name, func(b *testing.B) {
			var ratios []float64
			for b.Loop() {
				ratios = append(ratios, serverTime(d, options, write)/serverTime(unfenced, "", write))
			}
			ratio := median(ratios)
			b.ReportMetric(ratio, "times-unfenced")
			if ratio > 1.1 {
				b.Errorf("the server needs %.2f times the unfenced processor time, want at most 1.1", ratio)
			}
		})
	}
	for login, options := range map[string]string{"jobs": options, "web": ""} {
		b.Run("connect as "+login, func(b *testing.B) {
			connect := func(d database) float64 {
				s := d.open(login, options)
				defer s.Close(b.Context())
				return s.processorTime()
			}
			var extra []float64
			for b.Loop() {
				extra = append(extra, connect(d)-connect(unfenced))
			}
			b.ReportMetric(median(extra)/float64(time.Millisecond), "ms-more")
		})
	}
}

// BenchmarkOtherLogins compares the connections of an unfenced login with those under the SQL of 0.5.0.
func BenchmarkOtherLogins(b *testing.B) {
	server := startHosted(b, tools.Postgres(b, "18"), "--autovacuum=off")
	released := server.create(b)
	released.admin(releasedProtect("jobs", "@@"))
	for _, administrator := range []string{"postgres", hosted} {
		server.administrator = administrator
		d := server.create(b).protect()
		for name, options := range map[string]string{"no lease": "", "another lease": "-c fencepost.lease=other -c fencepost.token=1"} {
			b.Run(administrator+"/"+name, func(b *testing.B) {
				connect := func(d database) float64 {
					s := d.open("web", options)
					defer s.Close(b.Context())
					return s.processorTime() / float64(time.Millisecond)
				}
				var extra []float64
				for b.Loop() {
					extra = append(extra, connect(d)-connect(released))
				}
				b.ReportMetric(median(extra), "ms-more")
				if median(extra) > 1 {
					b.Errorf("a connection takes %.2f ms more, want at most 1", median(extra))
				}
			})
		}
	}
}

// serverTime returns the processor time of the server's process for a piece of work.
func serverTime(d database, options string, work func(session)) float64 {
	s := d.open("jobs", options)
	defer s.Close(d.t.Context())
	s.do("TRUNCATE orders")
	before := s.processorTime()
	work(s)
	return s.processorTime() - before
}

// processorTime returns nanoseconds. The kernel's count is exact only while the process sleeps.
func (s session) processorTime() (spent float64) {
	read := func(name string) string {
		return string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.PID(), name))))
	}
	poll.Eventually(s.d.t, "the server's process sleeps", func() bool { return strings.Contains(read("stat"), ") S ") })
	must.Get(fmt.Sscan(read("schedstat"), &spent))
	return spent
}
