package partition

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// someMembers have tokens that are close together, as real ones are.
func someMembers(r *rand.Rand, n int) []uint64 {
	members, token := make([]uint64, n), r.Uint64N(1<<50)
	for i := range members {
		token += 1 + r.Uint64N(3)
		members[i] = token
	}
	return members
}

func TestSharesDifferByAtMostOneInAnyOrderOfMembers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for _, count := range []int{1, 2, 7, 64, 255, 256, 257, 1001} {
		for _, workers := range []int{1, 2, 3, 7, 10, 64, 256, MaxWorkers} {
			members := someMembers(r, workers)
			owners := assign(count, members)
			shares := make(map[uint64]int)
			for _, m := range members {
				shares[m] = 0
			}
			for _, owner := range owners {
				shares[owner]++
			}
			sizes := slices.Sorted(maps.Values(shares))
			if len(shares) != workers || sizes[workers-1]-sizes[0] > 1 {
				t.Errorf("%d partitions on %d workers: shares %v", count, workers, sizes)
			}
			r.Shuffle(workers, func(i, j int) { members[i], members[j] = members[j], members[i] })
			if !slices.Equal(assign(count, members), owners) {
				t.Errorf("%d partitions on %d workers: the order of the members matters", count, workers)
			}
		}
	}
}

func TestAJoinMovesFewPartitions(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 2))
	for _, tt := range []struct{ count, workers int }{{256, 4}, {256, 10}, {256, 41}, {2000, 50}} {
		const trials = 10
		moved := 0
		for range trials {
			members := someMembers(r, tt.workers)
			before := assign(tt.count, members[:tt.workers-1])
			for p, owner := range assign(tt.count, members) {
				if owner != before[p] {
					moved++
				}
			}
		}
		got, least := float64(moved)/trials, float64(tt.count)/float64(tt.workers)
		t.Logf("%+v: %.1f moves, at least %.1f", tt, got, least)
		if got > 4*least {
			t.Errorf("%+v: %.1f partitions move, where %.1f must", tt, got, least)
		}
	}
}

// Workers of different releases share a group. If this fails, raise the constant algorithm.
func TestTheAssignmentIsThatOfItsVersion(t *testing.T) {
	const large = 900_000_000_000_001
	got := assign(14, []uint64{9, 14, 15, large})
	want := []uint64{9, 9, 14, 15, 14, large, large, 9, 9, large, 15, 14, 14, 15}
	if algorithm != 1 || !slices.Equal(got, want) {
		t.Errorf("version %d assigns %#v, version 1 assigned %v", algorithm, got, want)
	}
}
