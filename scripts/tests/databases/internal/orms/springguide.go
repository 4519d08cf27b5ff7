package orms

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// SpringGuide builds the project of docs/guide/spring.md from the page's text, and runs it on PostgreSQL.
// It must pay the order once. When its record in fencepost is gone, it must not pay that period again.
// With a stale token, it must change nothing. While it waits for the lease, SIGTERM must stop it.
func SpringGuide(t *testing.T, tools *Tools, server *Server) {
	project := buildSpringGuide(t, tools, server.newDatabase(t, tools, patient))
	node := tools.StartNode(t)
	db := server.newDatabase(t, tools, patient)
	schema, err := os.ReadFile(filepath.Join(project, "schema.sql"))
	if err != nil {
		t.Fatal(err)
	}
	db.exec(t, string(schema)+"GRANT ALL ON orders, paid_periods TO app")
	app := &nodes.Process{Name: "shop", Log: filepath.Join(t.TempDir(), "log")}
	cmd := exec.Command("java", slices.Concat(briefJVM, []string{"-jar", filepath.Join(project, "target/shop.jar")}, db.bootFlags())...)
	cmd.Args = append(cmd.Args, "--fencepost.endpoints="+node.Endpoint(), "--payroll.cron=* * * * * *")
	cmd.Args = append(cmd.Args, "--spring.lifecycle.timeout-per-shutdown-phase=1h") // so that only the starter ends a wait
	cmd.Env = withoutFencepostSettings()
	if err := app.Launch(cmd, false); err != nil {
		t.Fatal(err)
	}
	app.EndWith(t)
	await := func(what string, done func() bool) {
		poll.Within(t, startPatience, what, func() bool {
			if !app.Running() {
				t.Fatalf("the application has exited:\n%s", app.LogTail())
			}
			return done()
		})
	}
	recorded := func() bool {
		record, err := node.Client().Get(t.Context(), "payroll/once")
		return err == nil && !strings.Contains(string(record.Value), `"trying"`) // an attempt is recorded, too
	}
	// forget removes the record, as if the holder had died just after its commit. Meanwhile, it changes the database.
	forget := func(change string) {
		lease, err := node.Client().Acquire(t.Context(), "payroll", client.TTL(time.Hour), client.Wait(patience))
		if err != nil {
			t.Fatal(err)
		}
		db.exec(t, change)
		_, err = node.Client().Delete(t.Context(), "payroll/once", lease.Guard(client.Held))
		if err := errors.Join(err, lease.Release(t.Context())); err != nil {
			t.Fatal(err)
		}
	}
	const paid, periods = "SELECT count(*) FROM orders WHERE state = 'paid'", "SELECT count(*) FROM paid_periods"

	await("the run is recorded", recorded)
	if db.number(t, paid) != 1 {
		t.Fatal("the order is not paid")
	}

	forget("UPDATE orders SET state = 'new'; DELETE FROM paid_periods WHERE period < (SELECT max(period) FROM paid_periods)")
	await("the repeated run is recorded", recorded)
	if db.number(t, paid) > 0 && db.number(t, periods) == 1 { // a run for a new day may pay
		t.Error("the repeated run has paid again")
	}

	forget("UPDATE orders SET state = 'new'; DELETE FROM paid_periods; UPDATE fencepost.watermarks SET token = token + 1000000")
	await("the token is refused", func() bool { return strings.Contains(app.Logs(), "StaleTokenException") })
	if db.number(t, paid) != 0 {
		t.Error("the order was paid with a stale token")
	}
	stopWhileWaiting(t, app, node.Client())
}

func stopWhileWaiting(t *testing.T, app *nodes.Process, api *client.Client) {
	rival, err := api.Acquire(t.Context(), "payroll", client.TTL(time.Hour), client.Wait(patience))
	if err != nil {
		t.Fatal(err)
	}
	poll.Within(t, startPatience, "the application waits", func() bool {
		status, err := api.GetLease(t.Context(), "payroll")
		return err == nil && len(status.Waiters) > 0
	})
	app.AllowExit()
	if err := app.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	poll.Within(t, startPatience, "the application exits", func() bool { return !app.Running() })
	if err := rival.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// buildSpringGuide also runs the guide's tests, on testDB.
func buildSpringGuide(t *testing.T, tools *Tools, testDB *database) (dir string) {
	tools.installJars(t)
	dir = t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(tools.root, runners, "shop"))); err != nil {
		t.Fatal(err)
	}
	for _, file := range filesOn(t, "docs/guide/spring.md", ".java", ".properties", ".sql") {
		text := strings.ReplaceAll(file.Text, "jdbc:postgresql://localhost/shop_test", testDB.jdbcURL()+"?user=postgres")
		if file.File() == "schema.sql" {
			testDB.exec(t, text)
		}
		path := filepath.Join(dir, file.File())
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	tools.mavenMu.Lock()
	defer tools.mavenMu.Unlock()
	build := exec.Command("sh", "-c", tools.maven()+" -DfailIfNoTests -DargLine='"+strings.Join(briefJVM, " ")+"' package")
	build.Dir = dir
	build.Env = append(withoutFencepostSettings(), "FENCEPOST_BIN="+tools.Program(t))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("mvn package: %v\n%s", err, out)
	}
	return dir
}
