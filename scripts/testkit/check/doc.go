// Package check has the record of a run: every HTTP request and answer of every client, and the
// committed log of a node. Two independent judges read it:
//
//   - Package replay applies the log to a second state machine (package model), and compares each
//     answer with what the log decides at its index. It also compares the order of the log
//     with real time. Together, that proves that the history is linearizable, in linear time.
//   - Package linear sees only the answers. It asks porcupine for an order of events that
//     explains what was read from each key, and who held each lease. So it also finds bugs
//     that the state machine and its model share.
//
// To add a rule, begin with package model, because replay compares everything with it. If you
// can express the rule in terms of events, add a check to replay/promises.go or scope.go. If it is about one key
// or one lease, add a case to linear/model.go. These two don't depend on the model.
//
// The simulator (scripts/tests/sim) and the chaos runs (scripts/cmd/chaos) use both judges. Both also share
// a part of their load, package scopeload.
package check
