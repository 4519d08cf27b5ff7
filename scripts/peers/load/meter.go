package load

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// clockTick is the unit of the times in /proc.
const clockTick = 10 * time.Millisecond

// usage is the time that a window took, on the clock and on the processors.
type usage struct {
	elapsed, serverCPU, clientCPU time.Duration
}

// A meter measures usage from its start.
type meter struct {
	servers []int
	started time.Time
	before  usage
}

func startMeter(servers []int) (*meter, error) {
	m := &meter{servers: servers, started: time.Now()}
	before, err := m.read()
	if err != nil {
		return nil, err
	}
	m.before = before
	return m, nil
}

func (m *meter) read() (usage, error) {
	serverCPU, err := processorTime(m.servers...)
	if err != nil {
		return usage{}, err
	}
	clientCPU, err := processorTime(os.Getpid())
	if err != nil {
		return usage{}, err
	}
	return usage{
		elapsed:   time.Since(m.started) - m.before.elapsed,
		serverCPU: serverCPU - m.before.serverCPU,
		clientCPU: clientCPU - m.before.clientCPU,
	}, nil
}

// processorTime returns the user and system time that the processes have used so far. It needs Linux.
func processorTime(pids ...int) (time.Duration, error) {
	var total time.Duration
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return 0, fmt.Errorf("reading the processor time of a process, which may have exited: %w", err)
		}
		used, err := parseStat(string(stat))
		if err != nil {
			return 0, err
		}
		total += used
	}
	return total, nil
}

// parseStat adds utime and stime, the fields 14 and 15 in proc_pid_stat(5).
func parseStat(stat string) (time.Duration, error) {
	// Field 2 is the program's name in parentheses, and may contain any character.
	fromThird := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fromThird) < 13 {
		return 0, fmt.Errorf("too few fields in %q", stat)
	}
	var total time.Duration
	for _, field := range fromThird[11:13] {
		ticks, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("parsing %q: %w", stat, err)
		}
		total += time.Duration(ticks) * clockTick
	}
	return total, nil
}
