package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestWhatFailsAnEvent(t *testing.T) {
	for _, test := range []struct {
		cost      cost
		failovers int
		want      string
	}{
		{cost{connections: 2, terms: 3}, 1, "<nil>"},
		{cost{connections: 6}, 3, "<nil>"},
		{cost{connections: 2.1}, 1, "2.10 connections"},
		{cost{reports: reports{lost: []string{"late"}}}, 1, "1 leases were lost; the first: late"},
		{cost{reports: reports{ended: []string{"refused"}}}, 1, "1 waits or watches ended"},
		{cost{reports: reports{lost: []string{"late"}, delay: 2 * maxDelay}}, 1, "the run is void"},
		{cost{lostPlaces: 4}, 1, "4 waiters lost their place"},
	} {
		got := fmt.Sprint(test.cost.judge(event{name: "e", failovers: test.failovers}, 2))
		if !strings.Contains(got, test.want) {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}

func TestTheKernelsCountOfConnectionsIsRead(t *testing.T) {
	got, err := parsePassiveOpens("Ip: Forwarding\nIp: 1\nTcp: ActiveOpens PassiveOpens\nTcp: 7 42\n")
	if got != 42 || err != nil {
		t.Errorf("got %d, %v; want 42", got, err)
	}
	if _, err := parsePassiveOpens("Tcp: ActiveOpens\nTcp: 7\n"); err == nil {
		t.Error("a file without the count is accepted")
	}
}
