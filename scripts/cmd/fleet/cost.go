package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxDelay is how long the clients may wait for their own scheduler. Beyond it, they take healthy nodes for silent.
const maxDelay = time.Second

// A cost is what an event has cost the fleet.
type cost struct {
	reports
	lostPlaces  int // in the queues
	terms       uint64
	connections float64 // for each client
	cores       float64 // that all nodes together have used

	mirrorsCutOff int
	mirrorOutage  time.Duration // from the start of the event until all mirrors were current again
}

// measure lets an event happen, and waits until all its effects show.
func (f *fleet) measure(ctx context.Context, e event) (c cost, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	ticketsBefore, err := f.tickets(ctx)
	if err != nil {
		return c, err
	}
	leader, termBefore, err := f.cluster.WaitLeader(ctx, 0)
	if err != nil {
		return c, err
	}
	acceptedBefore, err := acceptedConnections()
	if err != nil {
		return c, err
	}

	stopMeter := meterCores(f.cluster.Nodes)
	defer stopMeter()
	began := time.Now()
	if err := e.happen(f, ctx, leader); err != nil {
		return c, err
	}
	if f.mirrors > 0 {
		var recovered time.Time
		c.mirrorsCutOff, recovered, err = f.awaitMirrors(ctx)
		if err != nil {
			return c, err
		}
		c.mirrorOutage = recovered.Sub(began)
	}
	if err := f.settle(ctx); err != nil {
		return c, err
	}

	c.cores = stopMeter()
	accepted, err := acceptedConnections()
	if err != nil {
		return c, err
	}
	c.connections = float64(accepted-acceptedBefore) / float64(f.clients())
	_, term, err := f.cluster.WaitLeader(ctx, 0)
	if err != nil {
		return c, err
	}
	c.terms = term - termBefore
	tickets, err := f.tickets(ctx)
	if err != nil {
		return c, err
	}
	for i, ticket := range tickets {
		if ticket == 0 || ticket != ticketsBefore[i] {
			c.lostPlaces++
		}
	}
	for _, w := range f.workers {
		if err := w.takeReports(&c.reports); err != nil {
			return c, err
		}
	}
	return c, nil
}

// tickets returns each waiter's place in its queue, or 0 if it has none.
func (f *fleet) tickets(ctx context.Context) (tickets []uint64, err error) {
	var names []string
	for _, w := range f.workers {
		for i := range w.waiters {
			names = append(names, fmt.Sprint(w.prefix, i))
		}
	}
	for _, name := range names {
		lease, err := f.admin.GetLease(ctx, name)
		if err != nil {
			return nil, err
		}
		var ticket uint64
		if len(lease.Waiters) > 0 {
			ticket = lease.Waiters[0].Ticket
		}
		tickets = append(tickets, ticket)
	}
	return tickets, nil
}

// acceptedConnections returns how many TCP connections the kernel has accepted. That counts abandoned
// handshakes, and the connections between the nodes. It also counts those of other programs.
func acceptedConnections() (int, error) {
	snmp, err := os.ReadFile("/proc/net/snmp")
	if err != nil {
		return 0, fmt.Errorf("counting connections needs Linux: %w", err)
	}
	return parsePassiveOpens(string(snmp))
}

func parsePassiveOpens(snmp string) (int, error) {
	column := -1
	for line := range strings.Lines(snmp) {
		fields := strings.Fields(line)
		if !strings.HasPrefix(line, "Tcp:") {
			continue
		}
		if column >= 0 && column < len(fields) {
			return strconv.Atoi(fields[column])
		}
		column = slices.Index(fields, "PassiveOpens")
	}
	return 0, errors.New("/proc/net/snmp has no count of PassiveOpens")
}

// void reports whether the generator was the limit, so that the event says nothing about the nodes' capacity.
func (c cost) void() bool { return c.delay > maxDelay }

func (c cost) judge(e event, maxConnections float64) error {
	var failures []error
	if len(c.lost) > 0 {
		failures = append(failures, fmt.Errorf("%s: %d leases were lost; the first: %s", e.name, len(c.lost), c.lost[0]))
	}
	if len(c.ended) > 0 {
		failures = append(failures, fmt.Errorf("%s: %d waits or watches ended; the first: %s", e.name, len(c.ended), c.ended[0]))
	}
	if c.lostPlaces > 0 {
		failures = append(failures, fmt.Errorf("%s: %d waiters lost their place", e.name, c.lostPlaces))
	}
	limit := maxConnections * float64(e.failovers)
	if limit > 0 && c.connections > limit {
		failures = append(failures, fmt.Errorf("%s: each client cost %.2f connections, and the limit is %g", e.name, c.connections, limit))
	}
	if len(failures) > 0 && c.void() {
		return fmt.Errorf("%s: the run is void, because the clients waited up to %.1f s to run: use fewer -holders, and a lower -quota", e.name, c.delay.Seconds())
	}
	return errors.Join(failures...)
}
