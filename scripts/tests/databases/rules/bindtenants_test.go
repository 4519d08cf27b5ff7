package rules

import (
	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// A tenantJob chooses a tenant with a function, loses its lease, and tries to leave the tenant.
type tenantJob struct {
	enter  string
	resets bool
}

func tenantCases() (cases []goCase) {
	for name, job := range map[string]tenantJob{
		"a call behind a comment": {enter: "/* name */ SELECT enter@(7)"},
		"a call as sqlc sends it": {enter: "-- name: Enter :exec\nSELECT enter@(7)\n"},
		"a refused RESET":         {enter: "SELECT enter@(7) FROM @", resets: true},
	} {
		cases = append(cases, goCase{"the next request has no tenant after " + name, "patient", job.check})
	}
	return append(cases, goCase{"an ended handle gives no Conn, and the caller keeps its tenant", "patient", endedHandle})
}

func endedHandle(p *shop.Shop) {
	enter, read := "SET app.tenant = 7", "SELECT current_setting('app.tenant')::int"
	if p.Dialect != guard.Postgres {
		enter, read = "SET div_precision_increment = 7", "SELECT length(1 / 3) - 2"
	}
	p.DB.SQL.SetMaxOpenConns(1)
	p.Want(p.Exec(p.DB.SQL, enter), "")
	held := lease(p)
	handle := bind(p, p.DB, held)
	p.Want(p.Exec(handle, addOne), "")
	handle.SetMaxIdleConns(1)
	held.ReportStale()

	p.Want(p.Exec(handle, addOne), errLeaseLost.Error())
	p.Want(handle.PingContext(p.Ctx), errLeaseLost.Error())
	_, err := handle.BeginTx(p.Ctx, nil)
	p.Want(err, errLeaseLost.Error())
	_, err = handle.Conn(p.Ctx)
	p.Want(err, errLeaseLost.Error())
	if got := p.Number(p.DB.SQL, read); got != 7 {
		p.T.Errorf("the caller's setting is %d, want 7", got)
	}
}

func (job tenantJob) check(p *shop.Shop) {
	if p.Dialect != guard.Postgres {
		p.T.Skip("the function is written for PostgreSQL")
	}
	p.Own("CREATE FUNCTION enter@(int) RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.tenant', $1::text, false) $$")
	const inTenant = "SELECT count(*) WHERE current_setting('app.tenant', true) = '7'"
	leave := addOne
	if job.resets {
		leave = "RESET app.tenant"
	}
	p.DB.SQL.SetMaxOpenConns(1)
	for _, how := range []string{"lost", "lost on a Conn", "replaced"} {
		held := lease(p)
		handle := bind(p, p.DB, held)
		p.Want(p.Exec(handle, job.enter), "")
		if p.Number(p.DB.SQL, inTenant) != 1 {
			p.T.Fatal("the job has entered no tenant")
		}
		switch how {
		case "lost":
			held.ReportStale()
			p.Want(p.Exec(handle, leave), "lost")
		case "lost on a Conn":
			conn := must.Get(handle.Conn(p.Ctx))
			held.ReportStale()
			p.Want(p.Exec(conn, leave), "lost")
			conn.Close()
		case "replaced":
			p.Begin(p.Call("@", 11), "COMMIT")
			wantStale(p, p.Exec(handle, leave))
		}
		if p.Number(p.DB.SQL, inTenant) != 0 {
			p.T.Errorf("%s: the next request runs in the job's tenant", how)
		}
	}
}
