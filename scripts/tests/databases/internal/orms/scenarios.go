package orms

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fencepost/guard"
)

// scenarios is the table that every adapter must pass. Unless a scenario says otherwise, the
// table has no triggers, so only the adapter keeps a former holder from writing.
func scenarios() []scenario {
	return slices.Concat(tokens(), transactions(), takeovers(), neighbours(), setups(), rawStatements(), propagations())
}

func onlyPostgres(reason string) func(Adapter, guard.Dialect) string {
	return func(_ Adapter, d guard.Dialect) string {
		if d == guard.Postgres {
			return ""
		}
		return reason
	}
}

// tokens are about which token may write.
func tokens() []scenario {
	return []scenario{{
		name: "current token", released: true,
		job: func(x *trial) step {
			return x.scope(x.fencedAlready(table), transaction(read(), write("a"), write("b")), transaction(write("c")))
		},
		rows: "a b c",
	}, {
		name: "stale token", control: true, released: true,
		job: func(x *trial) step {
			return x.holding(
				try("scope", fenced(transaction(write("a")), x.replace(), transaction(write("late")))),
				try("check", check()))
		},
		rows:   "a successor",
		errors: outcomes{"scope": stale, "check": lost, "lease": lost},
	}, {
		name: "stale before the scope", released: true,
		job: func(x *trial) step {
			return x.holding(x.replace(), try("scope", fenced(x.unreachable())), try("check", check()))
		},
		rows:   "successor",
		errors: outcomes{"scope": stale, "check": lost, "lease": lost},
	}, {
		name: "auto-commit", control: true, released: true,
		job: func(x *trial) step {
			return x.scope(write("a"), x.committed("a"), read(), x.replace(), write("late"))
		},
		rows:   "a successor",
		errors: outcomes{"scope": stale},
	}, {
		name: "auto-commit of raw SQL", control: true,
		job: func(x *trial) step {
			const insert = "INSERT INTO entries (label, token) VALUES ('%s', 0)"
			return x.scope(raw(fmt.Sprintf(insert, "a")), x.committed("a"), x.replace(), raw(fmt.Sprintf(insert, "late")))
		},
		rows:   "a successor",
		errors: outcomes{"scope": stale},
	}, {
		name: "no resource named", control: true,
		job: func(x *trial) step {
			resource := "lease:" + x.lease
			return x.holding(try("scope", fencedOn(nil, write("a"), x.replaceOn(resource), write("late"))))
		},
		rows:   "a successor",
		errors: outcomes{"scope": stale},
	}, {
		name: "several resources",
		job: func(x *trial) step {
			const odd = `it's 100% é/$1 ? :x \`
			return x.holding(try("scope", fencedOn([]string{odd, table},
				x.fencedAlready(table, odd), write("a"), x.replaceOn(odd), write("late"))))
		},
		rows:   "a successor",
		errors: outcomes{"scope": stale},
	}, {
		name: "the next holder in the same process", pool: 1,
		job: func(x *trial) step {
			return block(x.scope(write("a")), x.scope(x.fencedAlready(table), write("b")))
		},
		rows: "a b",
	}, {
		name: "the outer of two leases is stale", control: true,
		job: func(x *trial) step {
			inner := fencedOn([]string{"reports"}, write("a"), x.replace(), write("late"))
			return x.scope(lease(x.lease+"-inner", try("inner", inner), try("check", check())))
		},
		rows:   "a successor",
		errors: outcomes{"inner": stale, "scope": maybe(lost), "lease": lost},
	}, {
		// Nobody has taken over, so only the client can know.
		name: "expired before a statement",
		job: func(x *trial) step {
			return try("lease", step{Op: "lease", Name: x.lease, TTL: 1, Steps: []step{fenced(x.expire(time.Second), write("late"))}})
		},
		errors: outcomes{"lease": "lost"},
	}, {
		name: "expired before the commit",
		job: func(x *trial) step {
			return try("lease", step{Op: "lease", Name: x.lease, TTL: 1, Steps: []step{fenced(transaction(write("late"), x.expire(time.Second)))}})
		},
		errors: outcomes{"lease": "lost"},
	}}
}

// transactions are about the ORM's transactions, which must work as they do without the adapter.
func transactions() []scenario {
	return []scenario{{
		name: "rollback", pool: 1,
		job: func(x *trial) step {
			return x.scope(try("undone", transaction(write("undone"), x.committed(""), fail())), write("a"))
		},
		rows:   "a",
		errors: outcomes{"undone": "planned"},
	}, {
		name: "savepoint rolled back", released: true,
		job: func(x *trial) step {
			return x.scope(transaction(try("undone", savepoint(write("undone"), fail())), write("a"), savepoint(savepoint(write("b")))))
		},
		rows:   "a b",
		errors: outcomes{"undone": "planned"},
	}, {
		name: "a failed statement", pool: 1,
		job: func(x *trial) step {
			bad := raw("SELECT no_such_column FROM entries")
			return x.scope(try("alone", bad), write("a"), transaction(write("b"), try("nested", savepoint(bad)), write("c")))
		},
		rows:   "a b c",
		errors: outcomes{"alone": "other", "nested": "other"},
	}, {
		name: "a second transaction at once",
		job: func(x *trial) step {
			return x.scope(transaction(write("a"), spawn("second", transaction(write("b")), write("c")), join("second"), x.committed("b c"), write("d")))
		},
		rows: "a b c d",
	}, {
		name: "read-only", pool: 1, released: true,
		job: func(x *trial) step {
			return x.scope(readOnly(read()), try("write", readOnly(write("never"))), write("a"), transaction(write("b")))
		},
		rows:   "a b",
		errors: outcomes{"write": "other"},
	}, {
		name: "read-only with a stale token",
		job: func(x *trial) step {
			return x.scope(x.replace(), readOnly(write("late")))
		},
		rows:   "successor",
		errors: outcomes{"scope": failed},
	}, {
		name: "serializable", pool: 1, control: true,
		job: func(x *trial) step {
			level := block()
			if x.postgres() { // the others can't show it
				level = query("level", "SELECT current_setting('transaction_isolation')")
				x.finally(func(a answer) {
					if got := a.Values["level"]; got != "serializable" {
						x.t.Errorf("the isolation level is %q", got)
					}
				})
			}
			return x.scope(serializable(level, write("a")), x.replace(), serializable(write("late")))
		},
		rows:   "a successor",
		errors: outcomes{"scope": stale},
	}, {
		name: "a long idle transaction", setup: hasty,
		skip: onlyPostgres("only PostgreSQL's guard limits idle time"),
		job: func(x *trial) step {
			const limit = "ALTER DATABASE %s SET idle_in_transaction_session_timeout = '%s'"
			x.db.exec(x.t, fmt.Sprintf(limit, x.db.name, "0"))
			x.t.Cleanup(func() { x.db.exec(x.t, fmt.Sprintf(limit, x.db.name, "2h")) })
			return x.scope(transaction(write("a"), x.sleep(1500*time.Millisecond), write("b")))
		},
		rows: "a b",
	}, {
		name: "unfenced", control: true,
		job: func(x *trial) step {
			maintain := raw("DROP TABLE IF EXISTS scratch")
			if x.postgres() {
				maintain = raw("VACUUM entries")
			}
			return x.scope(x.replace(), unfenced(maintain, write("free")), write("late"))
		},
		rows:   "successor free",
		errors: outcomes{"scope": stale},
	}}
}

// propagations are about Spring's REQUIRES_NEW, which runs a second transaction on the thread of the first.
// Its NESTED is the step "savepoint".
func propagations() []scenario {
	onlySpring := func(a Adapter, _ guard.Dialect) string {
		if a.Spring {
			return ""
		}
		return "only Spring suspends a transaction"
	}
	return []scenario{{
		name: "REQUIRES_NEW", skip: onlySpring,
		job: func(x *trial) step {
			return x.scope(transaction(write("a"), requiresNew(write("b")), x.committed("b"), write("c")))
		},
		rows: "a b c",
	}, {
		name: "REQUIRES_NEW outlasts a rollback", skip: onlySpring,
		job: func(x *trial) step {
			return x.scope(try("undone", transaction(savepoint(write("undone"), requiresNew(savepoint(write("a")))), fail())))
		},
		rows:   "a",
		errors: outcomes{"undone": "planned"},
	}, {
		name: "REQUIRES_NEW with a stale token", setup: hasty, control: true, skip: onlySpring,
		job: func(x *trial) step {
			return x.scope(transaction(write("undone"), x.replace(), try("inner", requiresNew(write("late")))))
		},
		rows:   "successor",
		errors: outcomes{"inner": stale, "scope": stale, "lease": lost},
	}}
}

// takeovers are about a job that goes on after it was replaced. An adapter may guard at BEGIN or
// at the first statement, so steps inside a refused transaction may not run at all.
func takeovers() []scenario {
	return []scenario{{
		name: "a swallowed refusal", control: true, released: true,
		job: func(x *trial) step {
			return x.scope(x.replace(),
				try("commit", transaction(try("first", write("late")), try("second", write("late")))),
				try("alone", write("late")),
				try("next", transaction(write("late"))))
		},
		rows: "successor",
		errors: outcomes{"first": maybe(stale), "second": maybe(lost), "commit": lost + orDoomed, "alone": lost, "next": lost,
			"scope": maybe(lost), "lease": lost},
	}, {
		name: "a swallowed refusal in a savepoint", control: true,
		job: func(x *trial) step {
			return x.scope(x.replace(),
				try("commit", transaction(try("nested", savepoint(write("late"))), try("outer", write("late")))))
		},
		rows:   "successor",
		errors: outcomes{"nested": maybe(stale), "outer": maybe(lost), "commit": lost + orDoomed, "scope": maybe(lost), "lease": lost},
	}, {
		name: "paused in mid-transaction", setup: hasty, pool: 1, control: true,
		job: func(x *trial) step {
			return block(x.scope(transaction(write("undone"), x.replace(), write("late"))), write("after"))
		},
		rows:   "successor after",
		errors: outcomes{"scope": stale, "lease": lost},
	}, {
		name: "paused before the commit", setup: hasty, pool: 1, control: true,
		job: func(x *trial) step {
			return block(x.scope(transaction(write("late"), x.replace())), write("after"))
		},
		rows:   "successor after",
		errors: outcomes{"scope": stale, "lease": lost},
	}, {
		name: "paused after a savepoint was rolled back", setup: hasty, control: true,
		job: func(x *trial) step {
			return x.scope(transaction(try("undone", savepoint(write("undone"), fail())), x.replace(), write("late")))
		},
		rows:   "successor",
		errors: outcomes{"undone": "planned", "scope": stale},
	}, {
		name: "a swallowed end of the session", setup: hasty, control: true,
		job: func(x *trial) step {
			return x.scope(transaction(write("undone"), x.replace(), try("first", write("late")), try("second", write("late"))))
		},
		rows:   "successor",
		errors: outcomes{"first": stale, "second": failed, "scope": failed, "lease": lost},
	}}
}

// neighbours are about other tasks and requests, and about the pool that they share.
func neighbours() []scenario {
	// Nothing shows that a checkout has queued. On a machine that is too slow, it just doesn't have to.
	const timeToQueue = 100 * time.Millisecond
	return []scenario{{
		name: "a task in the scope", control: true,
		job: func(x *trial) step {
			return x.scope(spawn("early", write("a")), join("early"), x.replace(), spawn("task", write("late")), join("task"))
		},
		rows:   "a successor",
		errors: outcomes{"task": stale, "scope": maybe(lost), "lease": lost},
	}, {
		name: "an unrelated request", pool: 1, control: true,
		job: func(x *trial) step {
			return x.scope(write("a"), x.replace(),
				spawnUnrelated("before", write("u1"), transaction(write("u2"))), join("before"),
				try("job", write("late")),
				spawnUnrelated("after", write("u3"), transaction(write("u4"))), join("after"))
		},
		rows:   "a successor u1 u2 u3 u4",
		errors: outcomes{"job": stale, "scope": maybe(lost)},
	}, {
		name: "the job queues behind an unrelated request", pool: 1, control: true,
		job: func(x *trial) step {
			taken, awaitTaken := x.gate()
			asking, awaitAsking := x.gate()
			return x.scope(x.replace(),
				spawnUnrelated("request", transaction(write("u"), taken, awaitAsking, x.sleep(timeToQueue))),
				awaitTaken, asking, try("job", write("late")), join("request"))
		},
		rows:   "successor u",
		errors: outcomes{"job": stale, "scope": maybe(lost)},
	}, {
		name: "an unrelated request queues behind the job", pool: 1,
		job: func(x *trial) step {
			asking, awaitAsking := x.gate()
			begun, awaitBegun := x.gate()
			replaced, awaitReplaced := x.gate()
			request := spawnUnrelated("request", asking, transaction(write("u1"), begun, awaitReplaced, write("u2")), write("u3"))
			return x.scope(transaction(write("a"), request, awaitAsking, x.sleep(timeToQueue)),
				awaitBegun, x.replace(), replaced, join("request"))
		},
		rows: "a u1 successor u2 u3",
	}, {
		name: "a task outlives the scope", control: true,
		job: func(x *trial) step {
			ended, awaitEnded := x.gate()
			task := spawn("task", awaitEnded, try("alone", write("late")), transaction(write("late")))
			return x.holding(fenced(write("a"), task), ended, join("task"), check(), write("after"))
		},
		rows:   "a after",
		errors: outcomes{"alone": failed, "task": failed},
	}, {
		name: "a transaction outlives the scope", control: true,
		job: func(x *trial) step {
			begun, awaitBegun := x.gate()
			ended, awaitEnded := x.gate()
			task := spawn("task", transaction(write("late"), begun, awaitEnded))
			return x.holding(fenced(task, awaitBegun), ended, join("task"), x.replace())
		},
		rows:   "successor",
		errors: outcomes{"task": failed},
	}, {
		name: "a clean pool afterwards", pool: 1,
		job: func(x *trial) step {
			x.finally(func(a answer) {
				if v := a.Values; v["before"] == "" || v["between"] != v["before"] || v["after"] != v["before"] {
					x.t.Errorf("the connection's settings are %q, want the same three times", v)
				}
			})
			return block(x.settings("before"),
				x.holding(fenced(write("a"), serializable(write("b")), readOnly(read()))),
				x.settings("between"), write("c"), x.committed("a b c"),
				x.scope(x.replace(), transaction(write("late"))),
				x.settings("after"), write("d"), x.committed("a b c successor d"), transaction(write("e")))
		},
		rows:   "a b c successor d e",
		errors: outcomes{"scope": stale},
	}}
}

// setups are about mistakes in the program or its database. None of them ends the lease.
func setups() []scenario {
	return []scenario{{
		name: "the guard is not installed", setup: missing, pool: 1,
		job: func(x *trial) step {
			x.finally(func(a answer) {
				command := "fencepost guard sql --dialect " + string(x.db.server.Dialect)
				if got := a.Errors["scope"].Message; !strings.Contains(got, command) {
					x.t.Errorf("the error is %q, want the command %q in it", got, command)
				}
			})
			return x.holding(try("scope", fenced(x.unreachable())), check(), write("after"))
		},
		rows:   "after",
		errors: outcomes{"scope": "setup"},
	}, {
		name: "the resource has another lease", pool: 1, released: true,
		job: func(x *trial) step {
			return x.holding(x.reassign(), try("scope", fenced(x.unreachable())), check(), write("after"))
		},
		rows:   "after",
		errors: outcomes{"scope": "setup LF002"},
	}, {
		name: "the resource gets another lease", control: true,
		job: func(x *trial) step {
			swallowing := transaction(try("first", write("late")), try("second", write("late")))
			return x.holding(try("scope", fenced(write("a"), x.reassign(), try("alone", write("late")), swallowing)), check())
		},
		rows:   "a",
		errors: outcomes{"alone": "setup LF002", "first": maybe("setup.*"), "second": maybe("setup.*"), "scope": "setup.*" + orDoomed},
	}, {
		name: "entering inside a transaction",
		skip: func(a Adapter, _ guard.Dialect) string {
			if a.Handle {
				return "a handle is made from the pool, so no open transaction is part of it"
			}
			return ""
		},
		job: func(x *trial) step {
			return x.holding(transaction(write("a"), try("scope", fenced(x.unreachable())), write("b")), check())
		},
		rows:   "a b",
		errors: outcomes{"scope": misused},
	}, {
		name: "a lease with slots",
		job: func(x *trial) step {
			return step{Op: "lease", Name: x.lease, TTL: longTTL, Slots: 2, Steps: []step{try("scope", fenced(x.unreachable())), check()}}
		},
		errors: outcomes{"scope": misused},
	}, {
		name: "a protected table", setup: protected,
		job: func(x *trial) step {
			return x.scope(write("a"), transaction(try("undone", savepoint(write("undone"), fail())), write("b")),
				spawnUnrelated("request", write("never")), join("request"), x.replace(), write("late"))
		},
		rows:   "a b successor",
		errors: outcomes{"undone": "planned", "request": "other LF003", "scope": stale},
	}, {
		name: "a protected table that the scope does not name", setup: protected,
		job: func(x *trial) step {
			return x.holding(try("scope", fencedOn([]string{"reports"}, transaction(write("never")))), check())
		},
		errors: outcomes{"scope": "setup LF003"},
	}, {
		name: "an error that quotes a refusal",
		job: func(x *trial) step {
			const quote = "stale_token: token 1 is too old (SQLSTATE LF001)"
			text := "SELECT `" + quote + "` FROM entries"
			if x.postgres() {
				text = "SELECT CAST('" + quote + "' AS int)"
			}
			return x.scope(try("quote", raw(text)), check(), write("a"))
		},
		rows:   "a",
		errors: outcomes{"quote": "other"},
	}}
}

// rawStatements begin or end a transaction behind the ORM's back. An adapter may refuse such a
// statement, or follow it. Either way, what comes after it must not be written with a stale token.
func rawStatements() (all []scenario) {
	for _, text := range []string{"COMMIT", "/* done */ rollback", "COMMIT AND CHAIN", "SELECT 1; COMMIT", "BEGIN", "DROP TABLE IF EXISTS scratch"} {
		all = append(all, scenario{
			name: "in a transaction, raw " + strings.ReplaceAll(text, "/", ""), setup: hasty,
			job: func(x *trial) step {
				return x.scope(transaction(write("a"), try("raw", raw(text)), x.replace(), write("late")))
			},
			rows:   "(a )?successor",
			errors: outcomes{"raw": maybe(misused), "scope": failed},
		})
	}
	return append(all, scenario{
		name: "in auto-commit, raw BEGIN", setup: hasty, pool: 1,
		job: func(x *trial) step {
			return x.scope(try("raw", raw("BEGIN")), x.replace(), try("write", write("late")), try("commit", raw("COMMIT")))
		},
		rows:   "successor",
		errors: outcomes{"raw": maybe(misused), "write": failed, "commit": maybe(failed), "scope": maybe(failed)},
	}, scenario{
		name: "read-only, then raw READ WRITE", setup: hasty,
		skip: onlyPostgres("only PostgreSQL can change the mode of a transaction that has begun"),
		job: func(x *trial) step {
			return x.scope(x.replace(), readOnly(raw("SET TRANSACTION READ WRITE"), write("late")))
		},
		rows:   "successor",
		errors: outcomes{"scope": failed},
	})
}
