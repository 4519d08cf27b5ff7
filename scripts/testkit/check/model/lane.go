package model

import (
	"regexp"
	"strconv"

	"fencepost/fsm/fsmpb"
)

// A laneID tells lanes apart. Of the requests of a lane, only the latest is remembered.
type laneID struct{ principal, name string }

var laneKey = regexp.MustCompile(`^(.{16})\.lane-([0-9]+)\..*\.fencepost-until-`)

// lane is the one that a request's key names, and its number there; 0: it names none.
func (id ID) lane() (lane laneID, sequence uint64) {
	found := laneKey.FindStringSubmatch(id.Key)
	if found == nil {
		return lane, 0
	}
	sequence, err := strconv.ParseUint(found[2], 10, 64)
	if err != nil {
		return lane, 0
	}
	return laneID{id.Principal, found[1]}, sequence
}

// InLane says whether a request is remembered as the latest of its lane.
func (r *Request) InLane() bool { return r != nil && r.lane != nil }

// passed says that a later request of the same lane is remembered.
func (m *Machine) passed(id ID) bool {
	lane, sequence := id.lane()
	_, latest := m.lanes[lane].lane()
	return sequence > 0 && sequence < latest
}

// enterLane makes a new request the latest of its lane, and forgets the one before, unless that waits.
func (m *Machine) enterLane(id ID, r *Request) {
	lane, sequence := id.lane()
	before, open := m.lanes[lane]
	if sequence == 0 || !open && !m.openLanes {
		return
	}
	if open {
		was := m.Requests[before]
		if _, latest := before.lane(); sequence <= latest || was.Outcome.Code == fsmpb.Code_CODE_QUEUED {
			return
		}
		r.keepUntil = max(was.keepUntil, was.GoneMS)
		if was.GoneMS == 0 {
			r.keepUntil = max(r.keepUntil, m.Clock+keepRequestMS)
		}
		m.dropRequest(before)
	}
	m.lanes[lane], r.lane = id, &lane
}

func (m *Machine) dropRequest(id ID) {
	if lane := m.Requests[id].lane; lane != nil {
		delete(m.lanes, *lane)
	}
	delete(m.Requests, id)
}

// sortName orders the requests that go at the same instant.
func (r *Request) sortName(id ID) string {
	if r.lane != nil {
		id.Key, id.Path = r.lane.name, "lane"
	}
	return id.Key + "\x00" + id.Path + "\x00" + id.Principal
}
