package rules

import "fencepost/scripts/tests/databases/internal/shop"

// An ORM that saves a row sets all of its columns. If that changes no key, foreign keys can still lock the row.
func triggersLockNoRow(p *shop.Shop) {
	p.Own("CREATE UNIQUE INDEX ON @ (tenant)")
	p.Protect("@", "")
	holder := p.Begin(p.Call("@", 1), "UPDATE @ SET tenant = 1, n = 5 WHERE tenant = 1")

	p.Want(p.Exec(p.DB.SQL, "SELECT FROM @ WHERE tenant = 1 FOR KEY SHARE NOWAIT"), "")

	p.Want(p.Exec(holder, "COMMIT"), "")
}
