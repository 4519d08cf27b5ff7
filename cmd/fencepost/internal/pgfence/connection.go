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

// This file builds the connection settings for lock and for the job, and has helpers for running queries.

// These are PostgreSQL's error codes (SQLSTATEs).
const (
	protocolViolation     = "08P01" // PgBouncer's code for all errors
	invalidPassword       = "28P01"
	unknownDatabase       = "3D000"
	insufficientPrivilege = "42501"
	undefinedObject       = "42704"
	tooManyConnections    = "53300"
	lockNotAvailable      = "55P03"
	adminShutdown         = "57P01" // also from pg_terminate_backend
	wrongLease            = "LF002" // our own code: the resource or login belongs to another lease
)

const poolerAdvice = "A pooler such as PgBouncer can't pass the token on: connect lock and the job to PostgreSQL itself"

// Variable returns the entry "PGOPTIONS=…" for the job's environment: the user's options, and then the lease and token.
func (f *Fence) Variable(token uint64) string {
	options := withSetting(os.Getenv("PGOPTIONS"), "fencepost.lease", f.lease)
	return "PGOPTIONS=" + withSetting(options, "fencepost.token", strconv.FormatUint(token, 10))
}

// withSetting appends "-c name=value" to a connection's options. It escapes spaces, because the server splits the
// options at white space.
func withSetting(options, name, value string) string {
	escape := strings.NewReplacer(`\`, `\\`, " ", `\ `) // a lease's name has no control characters
	return strings.TrimLeft(options+" -c "+name+"="+escape.Replace(value), " ")
}

// parseConfig parses url and the PG environment variables into the driver's configuration. Its errors never quote
// url, because the password in a malformed URL can't be found and removed.
func parseConfig(url string) (*pgconn.Config, error) {
	if strings.Contains(strings.ToLower(os.Getenv("PGOPTIONS")), "fencepost.token=") {
		return nil, errors.New("--fence and --fence-login can't be nested: PGOPTIONS already has a token, and a connection carries only one. " +
			"Give all tables to the outer lock. For a separate job with its own lease, start the inner lock with: env -u PGOPTIONS")
	}
	if os.Getenv("PGHOSTADDR") != "" { // the driver ignores it, so lock could check a different server from the job's
		return nil, errors.New("lock does not support PGHOSTADDR: put the address into PGHOST")
	}
	config, err := pgconn.ParseConfig(url)
	if err != nil && url == "" {
		return nil, fmt.Errorf("a PG variable is wrong: %w", err)
	}
	if unreadable, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("--fence-url: reading a certificate, key or service file: %w", unreadable.Err)
	}
	if err != nil || hasAmbiguousPassword(url) || hasMisplacedPassword(config) {
		return nil, errors.New("--fence-url or a PG variable is wrong. Begin the URL with postgresql://, without jdbc: or +driver, " +
			"and percent-encode special characters, such as %40 for @")
	}
	// Only libpq knows these client-side parameters, and gssencmode. The driver would send them to the server, which
	// would refuse them. gssencmode=require is kept, so that connecting fails, instead of going without the required
	// encryption.
	for _, name := range []string{"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "fallback_application_name"} {
		delete(config.RuntimeParams, name)
	}
	if config.RuntimeParams["gssencmode"] != "require" {
		delete(config.RuntimeParams, "gssencmode")
	}
	// If the URL has options of its own, the driver uses those instead of PGOPTIONS. But the job gets PGOPTIONS, so our
	// checks must run with them too. So append them.
	if options := os.Getenv("PGOPTIONS"); options != config.RuntimeParams["options"] {
		config.RuntimeParams["options"] += " " + options
	}
	config.RuntimeParams["client_encoding"] = "UTF8"
	return config, nil
}

// hasAmbiguousPassword reports whether the driver might parse a part of the URL's password as the host, the database or
// a parameter, as when a special character is not percent-encoded. That part would then appear in error messages.
func hasAmbiguousPassword(url string) bool {
	scheme, rest, _ := strings.Cut(url, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		// The driver parses this as name=value pairs, so everything before the first "=" becomes a parameter's name.
		// A colon there suggests a URL with a wrong scheme, which may contain a password.
		name, _, _ := strings.Cut(url, "=")
		return strings.Contains(name, ":")
	}
	// userInfo is "user:password", the part before the last "@", or "" if there is no "@". It is ambiguous if it has a
	// password, and a character that would end that part of a URL.
	userInfo := rest[:max(0, strings.LastIndex(rest, "@"))]
	return strings.Contains(userInfo, ":") && strings.ContainsAny(userInfo, "/?#@")
}

// hasMisplacedPassword reports whether a password has become part of another value. In "user= password=x", for example,
// the driver takes "password=x" for the user's name.
func hasMisplacedPassword(config *pgconn.Config) bool {
	values := fmt.Sprint(config.Host, config.User, config.Database, config.RuntimeParams)
	return strings.Contains(strings.ToLower(values), "password=")
}

// sqlState returns the SQLSTATE of an error from the server, or "" for any other error.
func sqlState(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// queryRow runs a statement in auto-commit mode. It returns the first row as a map from column name to text, or nil
// if there is no row. NULL becomes "", and true becomes "t".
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
