package pgfence

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// SQLSTATEs.
const (
	protocolViolation     = "08P01" // PgBouncer's code for all errors
	invalidPassword       = "28P01"
	unknownDatabase       = "3D000"
	insufficientPrivilege = "42501"
	undefinedObject       = "42704"
	tooManyConnections    = "53300"
	lockNotAvailable      = "55P03"
	adminShutdown         = "57P01" // also from pg_terminate_backend
	wrongLease            = "LF002"
)

const poolerAdvice = "A pooler such as PgBouncer can't pass the token on: connect lock and the job to PostgreSQL itself"

// Variable returns PGOPTIONS=value for the job: the user's options, and then the lease and token.
func (f *Fence) Variable(token uint64) string {
	options := withSetting(os.Getenv("PGOPTIONS"), "fencepost.lease", f.lease)
	return "PGOPTIONS=" + withSetting(options, "fencepost.token", strconv.FormatUint(token, 10))
}

// withSetting adds a setting to the options of a connection, which the server splits at white space.
func withSetting(options, name, value string) string {
	escape := strings.NewReplacer(`\`, `\\`, " ", `\ `) // a lease's name has no control characters
	return strings.TrimLeft(options+" -c "+name+"="+escape.Replace(value), " ")
}

// parseConfig returns errors that have no part of url: nobody can tell the password in a malformed one.
func parseConfig(url string) (*pgconn.Config, error) {
	if strings.Contains(strings.ToLower(os.Getenv("PGOPTIONS")), "fencepost.token=") {
		return nil, errors.New("--fence and --fence-login can't be nested: PGOPTIONS already has a token, and a connection carries only one. " +
			"Give all tables to the outer lock. For a separate job with its own lease, start the inner lock with: env -u PGOPTIONS")
	}
	if os.Getenv("PGHOSTADDR") != "" { // the driver would ignore it, and check another server than the job's
		return nil, errors.New("lock does not support PGHOSTADDR: put the address into PGHOST")
	}
	config, err := pgconn.ParseConfig(url)
	if err != nil && url == "" {
		return nil, fmt.Errorf("a PG variable is wrong: %w", err)
	}
	if unreadable, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("--fence-url: reading a certificate, key or service file: %w", unreadable.Err)
	}
	if err != nil || hasLoosePassword(url) || hasMisplacedPassword(config) {
		return nil, errors.New("--fence-url or a PG variable is wrong. Begin the URL with postgresql://, without jdbc: or +driver, " +
			"and percent-encode special characters, such as %40 for @")
	}
	// Only libpq knows these. They concern the client, so the server would refuse them.
	for _, name := range []string{"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "fallback_application_name"} {
		delete(config.RuntimeParams, name)
	}
	if config.RuntimeParams["gssencmode"] != "require" {
		delete(config.RuntimeParams, "gssencmode")
	}
	// The job gets PGOPTIONS, so the checks must see them, even if the URL has options of its own.
	if options := os.Getenv("PGOPTIONS"); options != config.RuntimeParams["options"] {
		config.RuntimeParams["options"] += " " + options
	}
	config.RuntimeParams["client_encoding"] = "UTF8"
	return config, nil
}

// hasLoosePassword reports whether a part of the URL's password may count as the host, the
// database or a parameter, all of which appear in errors.
func hasLoosePassword(url string) bool {
	scheme, rest, _ := strings.Cut(url, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		// The driver takes all before the first "=" for a parameter's name.
		name, _, _ := strings.Cut(url, "=")
		return strings.Contains(name, ":")
	}
	login := rest[:max(0, strings.LastIndex(rest, "@"))]
	return strings.Contains(login, ":") && strings.ContainsAny(login, "/?#@")
}

// hasMisplacedPassword finds a password that has become part of another value, as in "user= password=…".
func hasMisplacedPassword(config *pgconn.Config) bool {
	values := fmt.Sprint(config.Host, config.User, config.Database, config.RuntimeParams)
	return strings.Contains(strings.ToLower(values), "password=")
}

// sqlState returns the code of an error of the server, or "".
func sqlState(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// queryRow runs a statement in auto-commit. It returns the first row as text by column, or nil if there is none.
func queryRow(ctx context.Context, conn *pgconn.PgConn, timeout time.Duration, query string, args ...string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var values [][]byte
	for _, arg := range args {
		values = append(values, []byte(arg))
	}
	result := conn.ExecParams(ctx, query, values, nil, nil, nil).Read()
	if result.Err != nil || len(result.Rows) == 0 {
		return nil, result.Err
	}
	row := map[string]string{}
	for i, field := range result.FieldDescriptions {
		row[field.Name] = string(result.Rows[0][i])
	}
	return row, nil
}
