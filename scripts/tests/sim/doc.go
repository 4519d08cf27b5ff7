// Package sim is the simulator. It runs whole clusters in fake time, with faults that
// follow from a seed.
//
// Nodes, HTTP API and Go client are the real ones. Disk, network and clocks are simulated: a
// disk can be slow, hang, and lose what was being written. Links can be cut in one
// direction and delayed. A request between nodes can arrive long after its sender gave up (late.go).
// A trunk, the connection that forwarded requests share, can break or hang by itself (trunkfaults.go).
// Clocks can run fast or slow, and a goroutine can stall between two reads of the log (logreads.go).
//
// A world ([Run]) is one cluster with its clients. It starts with empty disks. Clients work while
// faults happen. Then all faults end, and the cluster must make progress within a
// limit. At the end, the judges of package check look at the record.
//
// While a world runs, it also checks what only a simulation can see: no two clients believe
// at the same time that they hold an exclusive lease (P3, P7), and all replicas are equal (P14).
// Each node must keep Raft's invariants (invariants.go).
// And while a healthy, connected majority exists, it must commit, even if a fault lasts (liveness.go).
// Operators give commands just before and after faults begin (operator.go).
//
// A long world (long.go) lasts for half an hour under a light load, so that the cluster forgets
// leases, requests and deleted keys.
//
// A seed repeats the faults and the load, but not the order in which goroutines run. So to
// find a violation again, run its seed several times.
//
//	make sim NODES=5                         # 2,000 failovers; three nodes by default
//	make sim LONG=50                         # 50 long worlds
//	SIM_NODES=5 SIM_FAILOVERS=100 SIM_SEED=7 go test -count 1 -run TestWorlds -v ./scripts/tests/sim
package sim
