// Command chaos runs three or five fencepost processes and a load, does them harm, heals
// it, and judges every answer that was given. scripts/chaos.sh and `make chaos`
// build and start it.
//
//	chaos                             every nemesis, at its volume for a short run
//	chaos -nemesis kill-leader,flood  only these
//	chaos -nodes 5                    with five nodes, and the faults that need five
//	chaos -secure                     with TLS and permissions
//	chaos -release                    the volumes of a release
//	chaos -soak 1h                    mixed faults on one cluster, and a search for leaks (faults/soak.go)
//	chaos -list                       the table
//	chaos overload                    holders under floods of requests (scripts/overload.sh)
//
// It prints a line for each check, then a table of the outage that each fault caused,
// and at the end "N passed, N failed". Exit status:
// 0, 1 if a check failed, 2 if it could not be carried through. History, logs and
// what the judges show are kept of failing runs. It is a program of its own, so
// that what is shipped carries no test code, and it reaches the nodes as users do.
//
// # Where it happens
//
// Started by root it starts itself again in a network namespace of its own, and only
// there are packets ever dropped. The nodes are 127.0.0.11 to 15 and run under users
// 60011 to 60015: the kernel chooses by the user where a packet comes from, so that
// nftables can tell the nodes apart in both directions. Others begin on ports that
// are free, with the nemeses that drop nothing.
//
// The namespace is one of mounts, too: disks of nodes are mounted in it alone, and are
// gone with it.
//
// # What it needs
//
// Root, and for the nemeses that say so: ip (Debian: iproute2), nft (nftables), strace
// (strace), mkfs.ext4 (e2fsprogs), mount and fsfreeze (util-linux), and loop devices. What
// is missing is an error that names the package, not a nemesis left out.
//
// # Disks
//
// A power cut (testbed/disk.go) is the shutdown of an ext4 that the node has to itself, without
// flushing its log, and kill -9. What was not synced is lost: a file that was synced,
// and then overwritten and not synced, has to have its old content again, or the run
// fails. What the disk's own cache would lose, if it was not told to flush, is not: the
// device is a file. A hung disk is a frozen file system; failing and slow ones are
// made by strace.
//
// Where snapshots are needed (testbed/archive.go), the first node keeps its whole log, for the
// judges, and the others compact theirs.
//
// # A run
//
// A run is one fresh cluster under one nemesis: start, load, hits, heal, wait for
// service, end the load, stop the nodes, dump their logs, judge (run.go). The logs
// are not compacted, so that they have every entry from the first. More hits than a
// nemesis's batch are several runs.
//
// The load is eight workers through the client
// package, on twenty names, with TTLs of one to three seconds, now and then under two
// leases at once (package scopeload); two that write all
// the time with little patience, to measure outages, and one with much; one that goes on writing with
// old tokens; and one watcher more than there are nodes. All is recorded by scripts/testkit/check.
// Half of their short requests go on streams (check.BothWays). One more client has no transport
// of ours, and so opens its own streams; a testbed.Tap records it (load/busy.go).
//
// # A secure run
//
// With -secure the cluster is as 'fencepost init' sets it up: TLS on the API, mutual TLS with another CA
// for Raft, and a permissions file. The proxies speak TLS on both sides. Workers, watchers and floods are
// principals with only the permissions that they need (testbed/secure.go). The admin issues the operators'
// commands, and works under two leases, because only an admin may force a move.
//
// The run fails if a node serves a stranger (testbed/refusals.go), or if permissions stop the load (judge.Denials).
//
// # A healthy majority commits
//
// Under every nemesis, a majority of healthy nodes that all reach each other must commit
// within -max-stall, even while the fault lasts (judge.Liveness). The testbed.Timeline knows
// when there is one: a claimed node is not healthy, and a cut, lossy or slow link does not
// connect. The time counts anew when another fault begins. Before a fault is healed, it is held
// until a new write commits or the bound has passed. So a greater bound does not blind the
// check, and does not make a passing run longer.
//
// # Packages
//
// Each imports only those below it.
//
//	chaos    the plan (main.go), one cluster under one nemesis (run.go), the report, and chaos overload (acceptance.go)
//	faults   the nemeses, and how to add one
//	judge    verdicts on a run, outages, and the check that a healthy majority commits
//	load     the clients: workers, watchers, holders and floods
//	testbed  the cluster, and the means to break its network and disks
package main
