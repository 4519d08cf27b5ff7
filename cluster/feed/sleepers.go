package feed

import "fencepost/fsm"

// A watcher that has read everything sleeps until an event arrives that it has selected. This file finds the sleeping
// watchers for an event, in a time that does not depend on how many there are.

// A group holds the watchers that sleep with the same selection. The first event that they have selected ends the
// group: it leaves the sleepers, and never changes again.
type group struct {
	watchers map[*Watcher]struct{}
	// endedAt is the index of the entry that has ended the group, or 0. Since any of the watchers fell asleep, no
	// earlier entry has had an event for it. So it can skip those entries, even if the feed has dropped them.
	endedAt uint64
}

// sleepers is a set of groups. The caller is responsible for locking.
type sleepers struct {
	groups  map[string]map[Kinds]*group // by the two parts of their selection
	lengths map[int]int                 // how many of those prefixes have each length
}

func newSleepers() sleepers {
	return sleepers{groups: map[string]map[Kinds]*group{}, lengths: map[int]int{}}
}

// add puts a watcher into the group for its selection, and returns that group.
func (s *sleepers) add(w *Watcher) *group {
	prefix, kinds := w.selection.Prefix, w.selection.Kinds
	if s.groups[prefix] == nil {
		s.groups[prefix] = map[Kinds]*group{}
		s.lengths[len(prefix)]++
	}
	g := s.groups[prefix][kinds]
	if g == nil {
		g = &group{watchers: map[*Watcher]struct{}{}}
		s.groups[prefix][kinds] = g
	}
	g.watchers[w] = struct{}{}
	return g
}

// remove takes a watcher out of g, a group that has not ended.
func (s *sleepers) remove(w *Watcher, g *group) {
	delete(g.watchers, w)
	if len(g.watchers) == 0 {
		s.forget(w.selection)
	}
}

func (s *sleepers) forget(selection Selection) {
	prefix := selection.Prefix
	delete(s.groups[prefix], selection.Kinds)
	if len(s.groups[prefix]) > 0 {
		return
	}
	delete(s.groups, prefix)
	s.lengths[len(prefix)]--
	if s.lengths[len(prefix)] == 0 {
		delete(s.lengths, len(prefix))
	}
}

// endFor ends the groups that have selected e, an event of the entry at index, and appends them to ended.
func (s *sleepers) endFor(e *fsm.Event, index uint64, ended []*group) []*group {
	kind := KindOf(e.Kind)
	if kind == All {
		return s.endAll(index, ended)
	}
	for name := range namesOf(e) {
		for length := range s.lengths {
			if length <= len(name) {
				ended = s.end(name[:length], kind, index, ended)
			}
		}
	}
	return ended
}

// endAll ends all groups at index, and appends them to ended.
func (s *sleepers) endAll(index uint64, ended []*group) []*group {
	for prefix := range s.groups {
		ended = s.end(prefix, All, index, ended)
	}
	return ended
}

// end ends the groups that have this prefix, and any of these kinds.
func (s *sleepers) end(prefix string, kinds Kinds, index uint64, ended []*group) []*group {
	for selected, g := range s.groups[prefix] {
		if selected&kinds != 0 {
			g.endedAt = index
			ended = append(ended, g)
			s.forget(Selection{prefix, selected})
		}
	}
	return ended
}
