package pgfence

// This file covers the cases in which the driver reads its settings in another way than libpq, which most jobs use.

import (
	"cmp"
	"fmt"
	neturl "net/url"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// parseHosts returns a configuration for each server that url names, in the order in which to try them.
func parseHosts(url string) ([]*pgconn.Config, error) {
	defer setDefaultHome()()
	config, err := parseConfig(url) // the driver's reading of url and the PG variables
	if err != nil {
		return nil, err
	}
	if err := checkService(url); err != nil {
		return nil, err
	}
	return splitHosts(url, config)
}

// setDefaultHome sets HOME to the user account's home directory if it is empty or unset, until undo is called. The
// driver looks for password, service and certificate files only under HOME, whereas libpq also finds them without it.
func setDefaultHome() (undo func()) {
	home, isSet := os.LookupEnv("HOME")
	if home != "" {
		return func() {}
	}
	if account, err := user.Current(); err == nil {
		os.Setenv("HOME", account.HomeDir)
	}
	if isSet {
		return func() { os.Setenv("HOME", "") }
	}
	return func() { os.Unsetenv("HOME") }
}

// splitHosts returns a configuration for each host in config, each with its own password.
//
// The driver looks up only one password in the password file: that of the first host. And if url names no database, it
// misses the entry for the default database, which has the user's name. So splitHosts parses url again for each host,
// with an explicit database name.
func splitHosts(url string, config *pgconn.Config) (hosts []*pgconn.Config, err error) {
	url = withParameter(url, "dbname", cmp.Or(config.Database, config.User))
	// config.Fallbacks has the further hosts. It can repeat a host, with and without TLS, so drop the repetitions.
	addresses := append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port}}, config.Fallbacks...)
	addresses = slices.CompactFunc(addresses, func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port })
	for _, address := range addresses {
		port := strconv.Itoa(int(address.Port))
		host, err := parseConfig(withParameter(withParameter(url, "host", address.Host), "port", port))
		if err != nil {
			return nil, err
		}
		host.Password = cmp.Or(host.Password, config.Password) // fall back to the first host's password, as a job that uses pgx does
		hosts = append(hosts, host)
	}
	return hosts, nil
}

func isURL(url string) bool {
	return strings.HasPrefix(url, "postgres://") || strings.HasPrefix(url, "postgresql://")
}

// withParameter returns url with one parameter overridden. url may also be a string such as "host=db user=jobs".
func withParameter(url, name, value string) string {
	if !isURL(url) {
		url = keywordPair.ReplaceAllStringFunc(url, func(pair string) string {
			if _, value, _ := strings.Cut(pair, "="); strings.TrimSpace(value) == "" {
				return pair + "''" // an unquoted empty value would swallow the parameter that we append
			}
			return pair
		})
		return fmt.Sprintf("%s %s='%s'", url, name, strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value))
	}
	base, query, _ := strings.Cut(url, "?")
	added := name + "=" + strings.ReplaceAll(neturl.QueryEscape(value), "+", "%20")
	return base + "?" + strings.TrimPrefix(strings.TrimSuffix(query, "&")+"&"+added, "&") // the last value of a parameter wins
}

var (
	// keywordPair matches name=value. Its groups are the name, the value if it is quoted, and the value if it is not.
	keywordPair = regexp.MustCompile(`([^\s=]+)\s*=\s*(?:'((?:\\.|[^'\\])*)'|((?:\\.|\S)*))`)
	backslashed = regexp.MustCompile(`\\(.)`) // matches an escaped character
)

// parameters returns the parameters of url by name. The driver must already have accepted url. We parse it again
// because the driver's configuration doesn't expose all parameters.
func parameters(url string) map[string]string {
	found := map[string]string{}
	if !isURL(url) {
		for _, pair := range keywordPair.FindAllStringSubmatch(url, -1) {
			found[pair[1]] = backslashed.ReplaceAllString(pair[2]+pair[3], "$1")
		}
		return found
	}
	if parsed, err := neturl.Parse(url); err == nil {
		found["host"] = parsed.Hostname()
		found["port"] = parsed.Port()
		found["user"] = parsed.User.Username()
		found["dbname"] = strings.TrimPrefix(parsed.Path, "/")
	}
	_, query, _ := strings.Cut(url, "?")
	for pair := range strings.SplitSeq(query, "&") {
		decoded, _ := neturl.PathUnescape(pair)
		name, value, _ := strings.Cut(decoded, "=")
		found[name] = value
	}
	return found
}

// checkService fails if the connection service, a section of pg_service.conf, could mean two different databases or
// logins. If a section or a setting is repeated, libpq uses the first and pgx the last, and the job may use either
// library.
func checkService(url string) error {
	given := parameters(url)
	service := cmp.Or(given["service"], os.Getenv("PGSERVICE"))
	if service == "" {
		return nil
	}
	path := cmp.Or(given["servicefile"], os.Getenv("PGSERVICEFILE"), filepath.Join(os.Getenv("HOME"), ".pg_service.conf"))
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("reading the service file: %w", err)
	}
	first, last := readService(string(text), service)
	for _, key := range []string{"host", "hostaddr", "port", "dbname", "user", "options", "target_session_attrs"} {
		// A difference doesn't matter if url sets the parameter, because that overrides the service.
		if first[key] != last[key] && given[key] == "" {
			return fmt.Errorf("%s has service %s or its %s twice, so lock and the job could use different databases: remove one", path, service, key)
		}
	}
	return nil
}

// readService returns a service's settings in both readings. first is libpq's: the first value of each setting in the
// first matching section. last is pgx's: the last values in the last matching section.
func readService(text, service string) (first, last map[string]string) {
	first = map[string]string{}
	sectionsSeen := 0 // how many sections of this service have begun
	inSection := false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			inSection = line == "["+service+"]"
			if inSection {
				sectionsSeen++
				last = map[string]string{}
			}
		} else if inSection {
			key, value, _ := strings.Cut(line, "=")
			key = strings.TrimSpace(key)
			last[key] = strings.TrimSpace(value)
			if _, seen := first[key]; !seen && sectionsSeen == 1 {
				first[key] = last[key]
			}
		}
	}
	return first, last
}
