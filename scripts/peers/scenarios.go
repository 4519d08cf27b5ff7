package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/peers/load"
)

// A contender is a system with one way to reach it. These names are the tables' headings.
const (
	ours      = "fencepost"
	oursTLS   = "fencepost with TLS" // and with permissions
	oursHTTP  = "fencepost by plain HTTP"
	baseline  = "baseline"
	zooKeeper = "ZooKeeper"
	etcd      = "etcd"
	kazoo     = "kazoo"   // Python, on ZooKeeper
	etcd3     = "etcd3"   // Node.js, on etcd
	curator   = "Curator" // Java, on ZooKeeper

	baselineTLS  = "baseline with TLS"
	baselineHTTP = "baseline by plain HTTP"
)

func isBaseline(contender string) bool { return strings.HasPrefix(contender, baseline) }

// These callers reach fencepost with a light HTTP client, and ZooKeeper with its usual one.
const (
	light           = "light HTTP"
	lightAtLeader   = light + ", 256 clients at the leader"
	lightSpread     = light + ", 256 clients over all nodes"
	lightAtFollower = light + ", one client at a follower"
)

const (
	golang     = "Go"
	python     = "Python"
	typeScript = "TypeScript"
	java       = "Java"
)

// A run would take too long if every row had the full number of rounds.
const (
	fullRounds    = 5
	fewerRounds   = 3
	defaultRounds = "5, but 3 with 256 clients or more, with distant nodes, and in other languages than Go"
)

// A scenario is a row of the tables: the same turn for each contender.
type scenario struct {
	language, callers string
	turn              load.Turn
	contenders        []string
	rounds            int
}

func (s scenario) String() string {
	return fmt.Sprintf("%s, %s: %s", s.language, s.callers, s.turn.Work)
}

func goScenarios(duration time.Duration) []scenario {
	var scenarios []scenario
	add := func(callers string, turn load.Turn, variants ...string) {
		contenders := slices.Concat([]string{ours, zooKeeper, etcd, baseline}, variants)
		rounds := fullRounds
		if turn.Clients > 4 {
			rounds = fewerRounds // connecting them makes each turn long
		}
		scenarios = append(scenarios, scenario{golang, callers, turn, contenders, rounds})
	}
	addEachWork := func(callers string, turn load.Turn, variants ...string) {
		for _, work := range []load.Work{load.Write, load.AcquireRelease, load.Read} {
			turn.Work = work
			add(callers, turn, variants...)
		}
	}
	// These long turns come first, because ZooKeeper still gets faster after its warm-up.
	addEachWork("256 clients", load.Turn{Callers: 256, Clients: 256, Duration: duration}, oursHTTP, baselineHTTP)
	addEachWork("256 goroutines on 4 clients", load.Turn{Callers: 256, Clients: 4, Duration: duration}, oursTLS, baselineTLS)
	addEachWork("1 client", load.Turn{Callers: 1, Clients: 1, Duration: duration}, oursTLS, baselineTLS, oursHTTP, baselineHTTP)
	arrivals := load.Turn{Work: load.Write, Callers: 256, Clients: 4, Arrivals: 2000, Duration: duration * 5 / 2}
	add("2,000 independent arrivals a second, on 4 clients", arrivals, oursTLS, baselineTLS)
	return scenarios
}

// holdingScenarios last for three renewals of each holder, by default.
func holdingScenarios(duration time.Duration) []scenario {
	turn := load.Turn{Work: load.Hold, Callers: 400, Clients: 400, Duration: duration * 25 / 2}
	return []scenario{{golang, "400 quiet holders", turn, []string{oursTLS, etcd, baselineTLS}, fewerRounds}}
}

// mirrorScenarios have no ZooKeeper, whose watches carry no values.
func mirrorScenarios(duration time.Duration) []scenario {
	var scenarios []scenario
	for _, work := range []load.Work{load.MirroredWrite, load.Delivery} {
		turn := load.Turn{Work: work, Callers: 1, Clients: 1000, Duration: duration * 4}
		scenarios = append(scenarios, scenario{golang, "1,000 mirrors", turn, []string{ours, etcd, baseline}, fewerRounds})
	}
	return scenarios
}

func lightScenarios(duration time.Duration) []scenario {
	var scenarios []scenario
	add := func(callers string, clients, rounds int, variants ...string) {
		contenders := slices.Concat([]string{ours, zooKeeper, baseline}, variants)
		for _, work := range []load.Work{load.Write, load.AcquireRelease} {
			turn := load.Turn{Work: work, Callers: clients, Clients: clients, Duration: duration}
			scenarios = append(scenarios, scenario{golang, callers, turn, contenders, rounds})
		}
	}
	add(lightAtLeader, 256, fewerRounds)
	add(lightSpread, 256, fewerRounds, oursTLS, baselineTLS)
	add(lightAtFollower, 1, fullRounds)
	return scenarios
}

// loadedScenarios put distant nodes under load.
func loadedScenarios(duration time.Duration) []scenario {
	var scenarios []scenario
	for _, loss := range []float64{0, 0.01} {
		for _, arrivals := range []float64{200, 400} {
			turn := loadedTurn(arrivals, loss, duration)
			name := fmt.Sprintf("nodes %d ms apart, %g a second, %g%% loss", turn.RoundTrip.Milliseconds(), arrivals, 100*loss)
			scenarios = append(scenarios, scenario{golang, name, turn, []string{ours, etcd, baseline}, fewerRounds})
		}
	}
	return scenarios
}

// loadedTurn lasts at least two seconds, so that even a smoke test loses packets.
func loadedTurn(arrivals, loss float64, duration time.Duration) load.Turn {
	return load.Turn{
		Work: load.LargeWrite, Callers: 16, Clients: 4, Arrivals: arrivals,
		RoundTrip: 100 * time.Millisecond, Loss: loss, Duration: max(duration, 2*time.Second),
	}
}

// distantScenarios have a delay between the nodes, but none between the callers and the leader.
func distantScenarios(roundTrip, duration time.Duration) []scenario {
	var scenarios []scenario
	add := func(who string, callers, clients int, works ...load.Work) {
		for _, work := range works {
			turn := load.Turn{Work: work, Callers: callers, Clients: clients, RoundTrip: roundTrip, Duration: duration}
			name := fmt.Sprintf("nodes %d ms apart, %s", roundTrip.Milliseconds(), who)
			scenarios = append(scenarios, scenario{golang, name, turn, []string{ours, zooKeeper, etcd, baseline}, fewerRounds})
		}
	}
	add("1 caller", 1, 1, load.Acquire, load.Write)
	add("16 callers", 16, 16, load.Acquire, load.Write, load.Read)
	add("2 rivals", 1, 2, load.HandOff)
	return scenarios
}

func programScenarios(language, unit, library string, duration time.Duration) []scenario {
	one := load.Turn{Work: load.AcquireRelease, Callers: 1, Clients: 1, Duration: duration}
	many := load.Turn{Work: load.AcquireRelease, Callers: 64, Clients: 1, Duration: duration}
	contenders := []string{ours, oursTLS, library, baseline}
	return []scenario{
		{language, "1 " + unit, one, contenders, fewerRounds},
		{language, "64 " + unit + "s on 1 client", many, contenders, fewerRounds},
	}
}

// chooseScenarios returns what the options select.
func chooseScenarios(o options) ([]scenario, error) {
	all := slices.Concat(
		goScenarios(o.turn),
		holdingScenarios(o.turn),
		mirrorScenarios(o.turn),
		lightScenarios(o.turn),
		programScenarios(python, "thread", kazoo, o.turn),
		programScenarios(typeScript, "task", etcd3, o.turn),
		programScenarios(java, "thread", curator, o.turn),
		distantScenarios(2*time.Millisecond, o.turn),
		distantScenarios(100*time.Millisecond, 4*o.turn),
		loadedScenarios(4*o.turn),
	)
	if err := checkFilters(o, all); err != nil {
		return nil, err
	}
	var chosen []scenario
	for _, s := range all {
		if !o.rows.MatchString(s.String()) {
			continue
		}
		s.contenders = slices.DeleteFunc(slices.Clone(s.contenders), func(name string) bool {
			return name != ours && o.without.MatchString(name) || isBaseline(name) && o.baseline == ""
		})
		if !slices.Contains(s.contenders, ours) && !slices.Contains(s.contenders, oursTLS) {
			continue
		}
		s.rounds = cmp.Or(o.rounds, s.rounds)
		if o.smoke {
			s.turn = shrink(s.turn)
		}
		chosen = append(chosen, s)
	}
	return chosen, nil
}

// checkFilters refuses a pattern that matches nothing, and lists what it could match.
func checkFilters(o options, all []scenario) error {
	var rows, columns []string
	for _, s := range all {
		rows = append(rows, s.String())
		for _, name := range s.contenders {
			if name != ours && !slices.Contains(columns, name) {
				columns = append(columns, name)
			}
		}
	}
	if !slices.ContainsFunc(rows, o.rows.MatchString) {
		return fmt.Errorf("-rows matches no row. The rows are:\n  %s", strings.Join(rows, "\n  "))
	}
	if o.without.String() != noColumn && !slices.ContainsFunc(columns, o.without.MatchString) {
		return fmt.Errorf("-without matches no column that can be left out. Those are:\n  %s", strings.Join(columns, "\n  "))
	}
	return nil
}

func shrink(turn load.Turn) load.Turn {
	turn.Callers = min(turn.Callers, 4)
	turn.Clients = min(turn.Clients, 2)
	turn.Arrivals = min(turn.Arrivals, 100)
	return turn
}
