//go:build suite && linux

package lasting

import (
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// A moment is what a subject is doing when the disturbance comes.
type moment string

const (
	starts   moment = "starts"
	waits    moment = "waits"
	observes moment = "observes"
	leads    moment = "leads"
	stops    moment = "stops"
)

// A subject is something that is meant to run for months.
type subject struct {
	name    string
	moments []moment
	always  bool   // a sample has its cells in each of the chosen disturbances
	suffix  string // of its lease's name
	writes  bool   // while it leads, it keeps writing the key NAME/progress
	start   func(*cell)
	// shows returns the line by which an observer reports a holder.
	shows func(holder string, token uint64) string
	// endsOnLoss matches its error, if it ends when its lease is lost.
	endsOnLoss string
	// departures are the cells in which it does not simply go on, by "moment/disturbance".
	departures map[string]outcome
}

// An outcome is the released behaviour of a cell. The zero outcome is that the subject goes on.
type outcome struct {
	cause string // a regular expression for the error with which it ends
	maybe bool   // the order of requests decides whether it ends
}

func ends(cause string) outcome   { return outcome{cause: cause} }
func mayEnd(cause string) outcome { return outcome{cause: cause, maybe: true} }

func TestMain(m *testing.M) { testtools.WaitingMain(m) }

func TestTable(t *testing.T) {
	t.Parallel()
	languages := buildLanguages(t)
	subjects := slices.Concat(goSubjects(), processSubjects(testtools.Program(t), languages))

	// The columns overlap, but start their subjects in turn: hundreds of starts at once would stall the nodes.
	var running sync.WaitGroup
	turn := make(chan struct{})
	close(turn)
	for _, d := range sampledDisturbances() {
		mine := turn
		next := make(chan struct{})
		turn = next
		passTurn := sync.OnceFunc(func() { close(next) })
		running.Go(func() {
			defer passTurn()
			t.Run(d.name, func(t *testing.T) {
				col := newColumn(t, d)
				<-mine
				col.run(subjects, passTurn)
			})
		})
	}
	<-turn
	leaders := leadersOf(languages)
	t.Run("forbidden", func(t *testing.T) { leadersEndForAMissingPermission(t, leaders) })
	t.Run("reissued", func(t *testing.T) { leadersMeetAnotherPrincipalsToken(t, leaders) })
	t.Run("SIGTERM", func(t *testing.T) { leadersStopAtSIGTERM(t, leaders) })
	running.Wait()
}

// run takes all cells of a column through its disturbance together. It calls onReady when all are at their moments.
func (col *column) run(subjects []subject, onReady func()) {
	var running sync.WaitGroup
	defer running.Wait()
	defer col.abort()
	for _, s := range subjects {
		for _, m := range s.moments {
			name := fmt.Sprint(s.name, " ", m)
			if s.always || sampled(col.disturbance.name+name) {
				c := col.add(s, m)
				running.Go(func() {
					defer c.leave()
					col.Run(name, c.run)
				})
			}
		}
	}
	col.ready.Wait()
	onReady()
	col.disturb()
	running.Wait()
}

// sampledDisturbances chooses every third, if there is a SAMPLE_SEED.
func sampledDisturbances() (chosen []disturbance) {
	for i, d := range disturbances() {
		if slices.Contains(testtools.Sample([]int{0, 1, 2}), i%3) {
			chosen = append(chosen, d)
		}
	}
	return chosen
}

// sampled chooses a quarter of the cells, if there is a SAMPLE_SEED.
func sampled(cell string) bool {
	return slices.Contains(testtools.Sample([]uint32{0, 1, 2, 3}), crc32.ChecksumIEEE([]byte(cell))%4)
}
