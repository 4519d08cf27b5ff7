package client

import (
	"math/rand/v2"
	"testing"
	"time"
	_ "time/tzdata"
)

// onceSchedule runs a job whenever its calendar says that it is due.
type onceSchedule struct {
	calendar
	last *OnceRun
}

func (s *onceSchedule) fire(at ...time.Time) (runs int) {
	for _, now := range at {
		if period, due := s.due(now, s.last); due {
			s.last = &OnceRun{Period: period, Started: now}
			runs++
		}
	}
	return runs
}

func onceZone(t *testing.T, name string) *time.Location {
	t.Helper()
	zone, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

// Any of three machines fire, in any order, as far apart as is allowed.
func TestOnceNoTimeOfThePeriodSkipsOrDoubles(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	monday := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)
	random := rand.New(rand.NewPCG(1, 2))
	for _, length := range []time.Duration{time.Second, 10 * time.Second, time.Minute, 5 * time.Minute, time.Hour, day, 7 * day} {
		spread := min(20*time.Second, length/4)
		var phases []time.Duration
		for i := range time.Duration(96) {
			phases = append(phases, length*i/96, spread*(i-72)/16)
		}
		for _, phase := range phases {
			s := onceSchedule{calendar: calendar{length, time.UTC}}
			for n := range time.Duration(100) {
				at := make([]time.Time, 1+random.IntN(3))
				for i := range at {
					at[i] = monday.Add(n*length + phase + time.Duration(random.Int64N(int64(spread))))
				}
				if runs := s.fire(at...); runs != 1 {
					t.Fatalf("every %s at %s: %d runs for %v", length, phase, runs, at)
				}
			}
		}
	}
}

func TestOnceAJobThatIsStartedOftenRunsOnceADay(t *testing.T) {
	t.Parallel()
	first := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)
	for _, step := range []time.Duration{time.Second, time.Minute, time.Hour} {
		s, runs := onceSchedule{calendar: calendar{24 * time.Hour, time.UTC}}, 0
		for now := first; now.Before(first.AddDate(0, 0, 4).Add(-time.Minute)); now = now.Add(step) {
			if s.fire(now) == 0 {
				continue
			}
			want := first.AddDate(0, 0, runs)
			if early := want.Sub(now); !s.last.Period.Equal(want) || early < 0 || early > 40*time.Second {
				t.Errorf("every %s: the run for %s is %+v", step, want, s.last)
			}
			runs++
		}
		if runs != 4 {
			t.Errorf("every %s: %d runs in four days", step, runs)
		}
	}
}

// Havana repeats midnight, Santiago the hour before it, and both skip midnight. Lord Howe moves by half an hour.
func TestOnceDaylightSaving(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Europe/London", "Europe/Berlin", "America/New_York", "America/Havana", "America/Santiago", "Australia/Lord_Howe", "Asia/Kathmandu"} {
		zone := onceZone(t, name)
		days, hours := calendar{24 * time.Hour, zone}, onceSchedule{calendar: calendar{time.Hour, zone}}
		daily := map[string]*onceSchedule{} // by the time of day
		dates := map[string]string{}        // on which each has last fired
		var midnight time.Time
		first := time.Date(2026, 1, 1, 0, 0, 0, 0, zone)
		for now := first; now.Year() == 2026; now = now.Add(15 * time.Minute) {
			date, clock := now.Format(time.DateOnly), now.Format(time.TimeOnly)
			if date != midnight.Format(time.DateOnly) {
				midnight = now
			}
			if got := days.start(now); !got.Equal(midnight) {
				t.Fatalf("%s: the day of %s begins at %s", name, now, got)
			}
			if daily[clock] == nil {
				daily[clock] = &onceSchedule{calendar: days}
			}
			want := 1
			if dates[clock] == date { // in the repeated hour
				want = 0
			}
			dates[clock] = date
			machines := []time.Time{now.Add(-5 * time.Second), now.UTC(), now.Add(5 * time.Second)}
			if runs := daily[clock].fire(machines...); runs != want {
				t.Fatalf("%s: %d daily runs at %s, want %d", name, runs, now, want)
			}
			if now.Minute() == 0 && hours.fire(machines...) != 1 {
				t.Fatalf("%s: not one hourly run at %s", name, now)
			}
		}
	}
}

func TestOnceWeeksBeginOnMonday(t *testing.T) {
	zone := onceZone(t, "Europe/Berlin")
	got := calendar{7 * 24 * time.Hour, zone}.start(time.Date(2026, 3, 29, 23, 0, 0, 0, zone))
	if want := time.Date(2026, 3, 23, 0, 0, 0, 0, zone); !got.Equal(want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
