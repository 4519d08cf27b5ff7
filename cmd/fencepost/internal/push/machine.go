package push

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/setup"
)

// restartFile has the listening socket of the process whose settings were changed. Once the node
// has another socket, it has been restarted.
const restartFile = ".push-restart"

// isBookkeepingFile reports whether a file is one that a push leaves for later pushes, rather than one from the folder.
// unprotectedFile records the checksum and time that the configuration had before a push added join-only.
func isBookkeepingFile(name string) bool { return name == restartFile || name == unprotectedFile }

// A machine is what a push has found on a node's host.
type machine struct {
	directoryID string // equal for two nodes only if they have the same directory on the same machine
	directory   string
	ownerID     string
	addresses   []string // empty: unknown
	files       map[string]file
	data        datadir.Identity // of the data directory; zero: there is none
	service     service

	otherDataDir string // has a member's data from a start by hand, and is not the unit's
	otherID      string // that member's
	joinOnly     string // supported or unsupported by the installed program; "": none was found
}

// lacks says that the machine is known not to have an address.
func (m *machine) lacks(ip netip.Addr) bool {
	return len(m.addresses) > 0 && !slices.Contains(m.addresses, ip.String()) && !slices.Contains(m.addresses, hex.EncodeToString(ip.AsSlice()))
}

// A file is one on a machine.
type file struct {
	checksum      string
	content       []byte // nil for keys, and for files that a push need not understand
	ownerID, mode string
	special       bool      // a symbolic link, or no file at all
	written       time.Time // by this machine's clock
}

// service is the state of a node's process.
type service struct {
	socket  string // identifies the socket on the API's port; "": nothing listens
	hasUnit bool   // fencepost.service runs the configuration in the pushed directory
	active  bool
	dataDir string // on the unit's command line
	program string // that the unit runs, if it is fencepost itself
}

func (s service) running() bool { return s.active || s.socket != "" }

// fields splits each line of an answer into its first word and the rest.
func fields(lines []string) map[string]string {
	all := map[string]string{}
	for _, line := range lines {
		key, value, _ := strings.Cut(line, " ")
		all[key] = value
	}
	return all
}

func (n *node) enter(dir, owner string) error {
	if !path.IsAbs(dir) {
		dir = "./" + dir // cd has a meaning of its own for "-"
	}
	lines, err := n.session.call(command("enter", dir, owner))
	if err != nil {
		return err
	}
	found := fields(lines)
	directory, err := base64.StdEncoding.DecodeString(found["directory"])
	n.machine = machine{directoryID: found["place"], directory: string(directory), ownerID: found["uid"], addresses: strings.Fields(found["addresses"])}
	return err
}

// inspect reads the machine's files, and the state of its node.
func (n *node) inspect() error {
	skew, err := n.clockSkew()
	if err != nil {
		return err
	}
	names := append(slices.Collect(maps.Keys(n.Files)), restartFile, unprotectedFile)
	if n.machine.files, err = n.describe(names, skew); err != nil {
		return err
	}
	if err := n.readService(); err != nil {
		return err
	}
	lines, err := n.session.call(command("join_only_support", cmp.Or(n.machine.service.program, "fencepost")))
	if err != nil {
		return err
	}
	n.machine.joinOnly = fields(lines)["join-only"]
	return n.findData()
}

func (n *node) findData() (err error) {
	configured := cmp.Or(parseConfig(n.has(configFile)).DataDir, "data")
	if !path.IsAbs(configured) {
		configured = path.Join(n.machine.directory, configured)
	}
	n.machine.data, err = n.readIdentity(cmp.Or(n.machine.service.dataDir, configured))
	if err != nil {
		return err
	}
	other, err := n.readIdentity(configured)
	if other.ClusterID != "" && other.ID != n.machine.data.ID {
		n.machine.otherID = other.ID
		n.machine.otherDataDir = configured
	}
	return err
}

func (n *node) readIdentity(dataDir string) (id datadir.Identity, err error) {
	name := path.Join(dataDir, "node.json")
	found, err := n.describe([]string{name}, 0)
	_ = json.Unmarshal(found[name].content, &id) // the node itself reports a damaged file
	return id, err
}

// clockSkew is by how much the machine's clock is at least ahead. A slow answer makes it smaller, never larger.
func (n *node) clockSkew() (time.Duration, error) {
	askedAt := time.Now()
	lines, err := n.session.call("clock")
	answeredAt := time.Now()
	if err != nil {
		return 0, err
	}
	remoteTime, err := parseTime(fields(lines)["clock"])
	// The first term counts if the machine's time is after the answer, and the second if it is before the request.
	return max(0, remoteTime.Sub(answeredAt)) + min(0, remoteTime.Sub(askedAt)), err
}

func parseTime(text string) (time.Time, error) {
	whole, fraction, _ := strings.Cut(text, ".")
	seconds, errSeconds := strconv.ParseInt(whole, 10, 64)
	nanos, errNanos := strconv.ParseInt(fraction, 10, 64)
	if errSeconds != nil || errNanos != nil {
		return time.Time{}, fmt.Errorf("the machine prints the time %q: it needs date and stat from GNU coreutils", text)
	}
	return time.Unix(seconds, nanos), nil
}

func (n *node) describe(names []string, skew time.Duration) (map[string]file, error) {
	needContent := []string{configFile, permissionsFile, "api.crt", "api-ca.crt", "raft.crt", "raft-ca.crt", restartFile, unprotectedFile, "node.json"}
	var commands []string
	for i, name := range names {
		content := ""
		if slices.Contains(needContent, path.Base(name)) {
			content = "content"
		}
		commands = append(commands, command("describe", strconv.Itoa(i), name, content))
	}
	lines, err := n.session.call(commands...)
	if err != nil {
		return nil, err
	}
	answers, files := fields(lines), map[string]file{}
	for i, name := range names {
		if answer, exists := answers[strconv.Itoa(i)]; exists {
			if files[name], err = parseFile(answer, skew); err != nil {
				return nil, fmt.Errorf("reading %s: %w", name, err)
			}
		}
	}
	return files, nil
}

func parseFile(answer string, skew time.Duration) (file, error) {
	words := strings.Fields(answer)
	if len(words) < 5 {
		return file{}, errors.New("the machine's answer is incomplete")
	}
	written, err := parseTime(words[4])
	f := file{special: words[0] != "regular", checksum: words[1], ownerID: words[2], mode: words[3], written: written.Add(-skew)}
	if err == nil && len(words) > 5 {
		f.content, err = base64.StdEncoding.DecodeString(words[5])
	}
	return f, err
}

func (n *node) readService() error {
	port := cmp.Or(parseConfig(n.has(configFile)).listenPort(), n.Port)
	lines, err := n.session.call(command("service_state", fmt.Sprintf("%04X", port)))
	if err != nil {
		return err
	}
	found := fields(lines)
	s := service{socket: found["socket"], hasUnit: strings.Contains(found["ExecStart"], path.Join(n.machine.directory, configFile))}
	if s.hasUnit {
		s.active = found["ActiveState"] == "active" || found["ActiveState"] == "reloading"
		if match := regexp.MustCompile(`--data-dir[= ](\S+)`).FindStringSubmatch(found["ExecStart"]); match != nil {
			s.dataDir = match[1]
		}
		if match := regexp.MustCompile(`argv\[\]=(\S+) server `).FindStringSubmatch(found["ExecStart"]); match != nil {
			s.program = match[1]
		}
	}
	n.machine.service = s
	return nil
}

// has is the content of a file on the machine; nil: there is none, or it is a sample.
func (n *node) has(name string) []byte {
	if f := n.machine.files[name]; !isSample(f.checksum) {
		return f.content
	}
	return nil
}

// modeOf lets jobs on the machine read certificates, and keeps all else private.
func modeOf(name string) string {
	if strings.HasSuffix(name, ".crt") {
		return "644"
	}
	return "600"
}

// install replaces files on the machine. Those that are named in keep are saved first.
func (n *node) install(files map[string][]byte, keep []string) error {
	commands, commit := []string{"begin_staging"}, []string{"commit"}
	// In reverse order, each key precedes its certificate, and the push's own hidden files come last.
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(files))) {
		commands = append(commands, command("stage", name, modeOf(name), setup.Checksum(files[name]), base64.StdEncoding.EncodeToString(files[name])))
		old, exists := n.machine.files[name]
		if exists && slices.Contains(keep, name) {
			commands = append(commands, command("keep", name))
		}
		commit = append(commit, name, cmp.Or(old.checksum, "none"))
	}
	_, err := n.session.call(append(commands, command(commit...))...)
	return err
}

// recordInstalled updates n.machine.files and n.installed after files were installed.
func (n *node) recordInstalled(files map[string][]byte) {
	for name, content := range files {
		n.machine.files[name] = file{checksum: setup.Checksum(content), content: content, ownerID: n.machine.ownerID, mode: modeOf(name), written: time.Now()}
		if !isBookkeepingFile(name) && !slices.Contains(n.installed, name) {
			n.installed = append(n.installed, name)
		}
	}
}
