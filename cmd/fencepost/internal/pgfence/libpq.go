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

// parseHosts returns the servers to try, in their order.
func parseHosts(url string) ([]*pgconn.Config, error) {
	defer defaultHome()()
	config, err := parseConfig(url)
	if err != nil {
		return nil, err
	}
	if err := checkService(url); err != nil {
		return nil, err
	}
	return splitHosts(url, config)
}

// defaultHome sets an empty HOME to the account's directory. The driver looks only there for
// passwords, services and certificates.
func defaultHome() (undo func()) {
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

// splitHosts returns a configuration for each host, with its own password. The driver would search
// the password file only for the first host, and not for the default database.
func splitHosts(url string, config *pgconn.Config) (hosts []*pgconn.Config, err error) {
	url = withParameter(url, "dbname", cmp.Or(config.Database, config.User))
	addresses := append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port}}, config.Fallbacks...)
	addresses = slices.CompactFunc(addresses, func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port })
	for _, address := range addresses {
		port := strconv.Itoa(int(address.Port))
		host, err := parseConfig(withParameter(withParameter(url, "host", address.Host), "port", port))
		if err != nil {
			return nil, err
		}
		host.Password = cmp.Or(host.Password, config.Password) // a job that uses pgx has the first host's for all
		hosts = append(hosts, host)
	}
	return hosts, nil
}

func isURL(url string) bool {
	return strings.HasPrefix(url, "postgres://") || strings.HasPrefix(url, "postgresql://")
}

// withParameter overrides a parameter of a URL, or of a text such as "host=db user=jobs".
func withParameter(url, name, value string) string {
	if !isURL(url) {
		url = keywordPair.ReplaceAllStringFunc(url, func(pair string) string {
			if _, value, _ := strings.Cut(pair, "="); strings.TrimSpace(value) == "" {
				return pair + "''" // or it would take the next word for its value
			}
			return pair
		})
		return fmt.Sprintf("%s %s='%s'", url, name, strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value))
	}
	base, query, _ := strings.Cut(url, "?")
	added := name + "=" + strings.ReplaceAll(neturl.QueryEscape(value), "+", "%20")
	return base + "?" + strings.TrimPrefix(strings.TrimSuffix(query, "&")+"&"+added, "&")
}

var (
	keywordPair = regexp.MustCompile(`([^\s=]+)\s*=\s*(?:'((?:\\.|[^'\\])*)'|((?:\\.|\S)*))`)
	backslashed = regexp.MustCompile(`\\(.)`)
)

// parameters returns the named parameters of a url that the driver has accepted. It keeps some of them to itself.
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

// checkService fails if the service could mean two databases or logins. Of repeated
// sections and keys, libpq takes the first and pgx the last, and the job may use either.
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
		if first[key] != last[key] && given[key] == "" {
			return fmt.Errorf("%s has service %s or its %s twice, so lock and the job could use different databases: remove one", path, service, key)
		}
	}
	return nil
}

// readService returns the first values of the service's first section, and the last values of its last.
func readService(text, service string) (first, last map[string]string) {
	first = map[string]string{}
	sections := 0
	inside := false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			inside = line == "["+service+"]"
			if inside {
				sections++
				last = map[string]string{}
			}
		} else if inside {
			key, value, _ := strings.Cut(line, "=")
			key = strings.TrimSpace(key)
			last[key] = strings.TrimSpace(value)
			if _, seen := first[key]; !seen && sections == 1 {
				first[key] = last[key]
			}
		}
	}
	return first, last
}
