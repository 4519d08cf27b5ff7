package partition

import (
	"container/heap"
	"slices"
)

// algorithm is the version of assign. Raise it with any change of assign's results: workers with
// different results would leave partitions idle.
const algorithm = 1

// assign spreads count partitions over the members, which are given as their tokens, in any order.
// It returns the token of each partition's owner, indexed by partition.
//
// This is rendezvous hashing, with each member limited to an even share. Each pair of a partition and a member has
// a pseudo-random weight. Pairs are matched from the heaviest down, skipping members whose share is full. So the
// result depends only on the members, and few partitions move when the members change. If the shares can't be equal,
// the oldest members, which have the lowest tokens, get the larger ones. So if there are more workers than
// partitions, a new worker gets none, and nothing moves.
func assign(count int, members []uint64) []uint64 {
	var available []uint64 // the hashes of the members whose share is not full
	// For each member's hash: its token, and how many more partitions it can take.
	tokens, capacity := make(map[uint64]uint64), make(map[uint64]int)
	for rank, token := range slices.Sorted(slices.Values(members)) {
		share := count / len(members)
		if rank < count%len(members) {
			share++
		}
		hash := mix(token)
		if share > 0 {
			available = append(available, hash)
			tokens[hash] = token
			capacity[hash] = share
		}
	}
	// Each partition bids for the member with which it has the greatest weight. The heaviest bid is served first.
	bids := make(bidHeap, count)
	for p := range bids {
		bids[p] = bestBid(p, available)
	}
	heap.Init(&bids)

	owners := make([]uint64, count)
	for len(bids) > 0 {
		b := bids[0]
		if capacity[b.member] == 0 {
			// This member's share has filled up, so the partition bids for the best of the remaining members.
			bids[0] = bestBid(b.partition, available)
			heap.Fix(&bids, 0)
			continue
		}
		heap.Pop(&bids)
		owners[b.partition] = tokens[b.member]
		capacity[b.member]--
		if capacity[b.member] == 0 {
			available = slices.DeleteFunc(available, func(m uint64) bool { return m == b.member })
		}
	}
	return owners
}

// A bid pairs a partition with the member for which it has the greatest weight.
type bid struct {
	weight    uint64
	partition int
	member    uint64 // the hash of the member's token
}

// bestBid returns the partition's bid among the given member hashes. No two members have the same weight,
// because the hash function mix never maps two inputs to the same result.
func bestBid(partition int, members []uint64) bid {
	// hash is the partition's hash. With its bits inverted, a partition's number is hashed differently from an equal token.
	best, hash := bid{partition: partition}, mix(^uint64(partition))
	for _, m := range members {
		if weight := mix(hash ^ m); weight >= best.weight {
			best.weight, best.member = weight, m
		}
	}
	return best
}

// mix hashes x with the finalizer of SplitMix64. The standard library's hashes are seeded per process,
// or too slow for a million pairs.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// A bidHeap is a heap with the heaviest bid on top.
type bidHeap []bid

func (h bidHeap) Len() int      { return len(h) }
func (h bidHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *bidHeap) Push(b any)   { *h = append(*h, b.(bid)) }

func (h bidHeap) Less(i, j int) bool {
	return h[i].weight > h[j].weight || h[i].weight == h[j].weight && h[i].partition < h[j].partition
}

// Pop returns nil instead of the removed bid, which saves an allocation. assign reads the bid before it calls Pop.
func (h *bidHeap) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}
