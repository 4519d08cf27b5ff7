// Package guard refuses changes under outdated fencing tokens, for data that is not in
// fencepost: in a SQL database, behind an HTTP service, or in files.
//
// A holder of a lease may be paused, lose the lease without noticing, and then write. Only
// whoever stores the data can refuse that write. The rule is the same everywhere: remember the
// greatest token that was accepted, refuse smaller ones, and do both in the same atomic step as
// the change. A resource accepts tokens of one lease only, since a newer token of another
// lease would lock the rightful holder out.
//
//	db := guard.DB{SQL: sqlDB, Dialect: guard.Postgres}
//	err := db.Do(ctx, "orders", guard.Of(lease), func(tx *sql.Tx) error {
//		_, err := tx.ExecContext(ctx, "UPDATE orders SET state = 'paid' WHERE id = $1", id)
//		return err
//	})
//	if errors.Is(err, guard.ErrStale) {
//		// somebody else has the lease now
//	}
//
// To guard all transactions of a job, also those of an ORM, bind your pool to the lease with [DB.Bind]:
//
//	fenced, err := db.Bind(ctx, lease, "orders") // a *sql.DB
//
// [Refusal] tells whether the error of any driver or ORM is a refusal.
//
// [Dialect.Schema] is the SQL that the database needs; docs/guide/databases.md has the rules and limits.
// The package needs the standard library only, and a database driver of your choice.
//
// # Terms
//
// A resource's watermark is the greatest token that the resource has accepted. A successor is a newer holder of
// the same lease. A bound handle is the *sql.DB that Bind returns, and the job is the code that uses the handle.
// The handle is a database/sql driver (boundDriver) that borrows its connections from the program's own pool.
// Its scope (fencing.Scope) calls the SQL guard in each transaction, until the handle is closed or the lease ends.
//
// For files, a claim is a temporary file that a writer renames into place. Other writers revoke the claim by
// deleting it (fileclaims.go). An access is one attempt to lock a path and have it accept a token (fileaccess.go).
package guard
