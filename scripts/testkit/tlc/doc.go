// Package tlc checks the modules in docs/internals/spec with the model checker TLC, and replays
// their transitions through the code.
//
//	make spec                                           # the bounds of CI
//	FENCEPOST_TEST_SPEC=large make spec                 # larger bounds
//	FENCEPOST_TEST_MISTAKE=owner_not_checked make spec  # fails, and prints the steps that break a promise
//
// A model is a module with bounds. Those of Delivery are in cluster/internal/waits/spec_test.go,
// and the others in scripts/tests/spec. Each module is checked alone.
//
// # Read a module
//
// A module has its rules first, and then the promises that judge them. The variable step names
// the last step, so it is what to read in a counterexample. Four kinds of names have a meaning:
//
//   - P4_Fence is a part of a promise. No step may break it.
//   - Planted("name") is a wrong rule, which is off in the design. It must break the promise that
//     the test names for it.
//   - Dropped("name") is an assumption of P9 that does not hold. An acknowledged entry must be lost.
//   - Case_Name is a situation that some model must reach. Otherwise a promise might hold only
//     because nothing happens.
//
// # How a module is tied to the code
//
// TLC prints every transition of a model. A test brings the real code into the transition's first
// state, takes the step, and compares the outcome and the new state.
//
// Fence is replayed through fsm.Apply. Delivery is replayed through the Waits of two nodes, one
// step at a time, so it covers neither their callers nor the timers.
//
// Clock and Identity check only the design. Identity takes an election and a commit as one step
// each, and assumes that a copy is found out in the ways that P9 lists.
//
// # Change a rule
//
// If you change a rule in fsm or cluster/internal/waits, make spec prints the steps after which
// the code differs. Change the module, too. If TLC then finds a broken promise, the new rule is
// wrong. If you change the clock or the handling of copies, no test reminds you of the module.
//
// When you fix a fault that a module covers, keep the old rule in it as a planted mistake.
package tlc
