package partition

import (
	"container/heap"
	"slices"
)

// algorithm is the version of assign. Raise it with any change of assign's results: workers with
// different results would leave partitions idle.
const algorithm = 1

// assign returns the owner of each partition. Members are named by their tokens, in any order.
//
// This is rendezvous hashing, capped at an even share. Each pair of partition and member has a
// pseudo-random weight. The heaviest pair whose member has room is matched first. So the result
// depends only on the members, and a change of them moves few partitions. The oldest members get
// the larger shares, so a spare worker moves none.
func assign(count int, members []uint64) []uint64 {
	var open []uint64 // the hashes of the members that have room
	tokens, room := make(map[uint64]uint64), make(map[uint64]int)
	for rank, token := range slices.Sorted(slices.Values(members)) {
		share := count / len(members)
		if rank < count%len(members) {
			share++
		}
		hash := mix(token)
		if share > 0 {
			open, tokens[hash], room[hash] = append(open, hash), token, share
		}
	}
	bids := make(bidHeap, count)
	for p := range bids {
		bids[p] = bestBid(p, open)
	}
	heap.Init(&bids)

	owners := make([]uint64, count)
	for len(bids) > 0 {
		b := bids[0]
		if room[b.member] == 0 {
			bids[0] = bestBid(b.partition, open)
			heap.Fix(&bids, 0)
			continue
		}
		heap.Pop(&bids)
		owners[b.partition] = tokens[b.member]
		room[b.member]--
		if room[b.member] == 0 {
			open = slices.DeleteFunc(open, func(m uint64) bool { return m == b.member })
		}
	}
	return owners
}

// A bid is a partition's heaviest pair.
type bid struct {
	weight    uint64
	partition int
	member    uint64
}

// bestBid has no ties, because mix is a bijection.
func bestBid(partition int, members []uint64) bid {
	best, hash := bid{partition: partition}, mix(^uint64(partition))
	for _, m := range members {
		if weight := mix(hash ^ m); weight >= best.weight {
			best.weight, best.member = weight, m
		}
	}
	return best
}

// mix is the finalizer of SplitMix64. The standard library's hashes are seeded per process, or too
// slow for a million pairs.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// bidHeap has the heaviest bid first.
type bidHeap []bid

func (h bidHeap) Len() int      { return len(h) }
func (h bidHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *bidHeap) Push(b any)   { *h = append(*h, b.(bid)) }

func (h bidHeap) Less(i, j int) bool {
	return h[i].weight > h[j].weight || h[i].weight == h[j].weight && h[i].partition < h[j].partition
}

// Pop returns nothing, which saves an allocation: assign has read the bid before.
func (h *bidHeap) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}
