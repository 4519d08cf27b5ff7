// Package faults has the nemeses of the chaos runs: each lands one kind of fault on a
// testbed.Cluster, heals it, and shows that it was there. [Table] lists them.
//
// # A new nemesis
//
// A type in a file of its own with the method of [Attack], and a row in table.go:
//
//	type myFault struct{ r *rand.Rand }
//
//	func (a *myFault) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
//		l, err := c.ClaimLeader(ctx)   // nobody else attacks this node meanwhile
//		if err != nil {
//			return nil, err
//		}
//		at := c.Recorder.Now()
//		…                              // the fault; on an error undo it, and l.Node.Release()
//		return &landing{at: at, what: "…", hold: testbed.Between(a.r, time.Second, 5*time.Second), heal: func(ctx context.Context) (string, error) {
//			defer l.Node.Release()
//			…                          // undo it; l.Node.EnsureRunning(ctx) starts the node if it is down, and waits until it is ready
//			return "what shows that it was there", nil // or an error that is testbed.ErrMissed
//		}}, nil
//	}
//
// A [Preparer] may change a node before it starts, and its attacker may while it is down:
// Dir (a file system mounted there has to belong to the node's UID), Flags, and Wrap (see
// blockedlog.go). A process that exits by itself fails the run, unless the attack has called
// AllowExit. A [Witness] adds checks of its own, and a [Finisher] ends clients of its own.
//
// Each nemesis also runs in a secure cluster. So get a client from c.NewWorker or c.Admin, and add new
// names of leases and keys to the worker's permissions, in testbed/secure.go.
package faults
