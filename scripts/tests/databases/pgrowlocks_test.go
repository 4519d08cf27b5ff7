//go:build !only

package databases

// An ORM that saves a row sets all of its columns. If that changes no key, foreign keys can still lock the row.
func triggersLockNoRow(p *shop) {
	p.own("CREATE UNIQUE INDEX ON @ (tenant)")
	p.protect("@", "")
	holder := p.begin(p.call("@", 1), "UPDATE @ SET tenant = 1, n = 5 WHERE tenant = 1")

	p.want(p.exec(p.db.SQL, "SELECT FROM @ WHERE tenant = 1 FOR KEY SHARE NOWAIT"), "")

	p.want(p.exec(holder, "COMMIT"), "")
}
