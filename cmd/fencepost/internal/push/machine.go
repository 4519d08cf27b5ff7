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

// This file reads and changes a node's machine. It calls the shell functions of machine.sh, such as enter, describe
// and stage, through the node's ssh session, and parses their output.

// restartFile records on a machine that its node needs a restart. When a push changes the settings of a running node,
// it writes the ID of the node's listening socket into this file. Once the node listens on a socket with another ID,
// it has been restarted.
const restartFile = ".push-restart"

// isBookkeepingFile reports whether a file is one that a push leaves for later pushes, rather than one from the folder.
// formerConfigFile records the checksum and time that the configuration had before a push added join-only.
func isBookkeepingFile(name string) bool { return name == restartFile || name == formerConfigFile }

// A machine is what a push has found on a node's host.
type machine struct {
	directoryID string   // equal for two nodes only if they have the same directory on the same machine
	directory   string   // the absolute path of the directory in which the files are installed
	ownerID     string   // the numeric ID of the user that the node runs as
	addresses   []string // the machine's IP addresses, those of IPv6 as 32 hex digits; empty if unknown
	files       map[string]file
	data        datadir.Identity // the identity in the node's data directory; zero if there is none
	service     service

	// strayDataDir is usually "". A node that was once started by hand may have left a member's data in the directory
	// that its configuration names, while its unit uses another. strayDataDir is then that configured directory.
	strayDataDir  string
	strayMemberID string // the member ID in strayDataDir
}

// lacksAddress reports whether the machine is known not to have an IP address.
func (m *machine) lacksAddress(ip netip.Addr) bool {
	return len(m.addresses) > 0 && !slices.Contains(m.addresses, ip.String()) && !slices.Contains(m.addresses, hex.EncodeToString(ip.AsSlice()))
}

// A file describes a file on a machine.
type file struct {
	checksum      string
	content       []byte // nil for private keys, and for other files that a push need not parse
	ownerID, mode string
	notRegular    bool      // it is a symbolic link, or not a regular file
	written       time.Time // when it last changed, converted to the clock of the computer that runs the push
}

// service is the state of a node's process.
type service struct {
	socket  string // the ID of the socket that listens on the API's port; "" if nothing listens
	hasUnit bool   // fencepost.service runs the configuration in the pushed directory
	active  bool   // systemd reports the unit as active or reloading
	dataDir string // the unit's --data-dir, or ""
}

func (s service) running() bool { return s.active || s.socket != "" }

// fields maps the first word of each line to the rest of that line.
func fields(lines []string) map[string]string {
	all := map[string]string{}
	for _, line := range lines {
		key, value, _ := strings.Cut(line, " ")
		all[key] = value
	}
	return all
}

// enter changes the session's working directory to dir, and initializes n.machine. owner is the name of the user that
// the node runs as.
func (n *node) enter(dir, owner string) error {
	if !path.IsAbs(dir) {
		dir = "./" + dir // cd would take a directory named "-" for the previous directory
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
	// Look for each file of the node's folder (n.Files), and for the bookkeeping files.
	names := append(slices.Collect(maps.Keys(n.Files)), restartFile, formerConfigFile)
	if n.machine.files, err = n.describe(names, skew); err != nil {
		return err
	}
	if err := n.readService(); err != nil {
		return err
	}
	return n.findData()
}

// findData reads the identity in the node's data directory, which is the unit's --data-dir, or else the configuration's
// data-dir. If the two differ, it also checks whether the latter has a member's data (see machine.strayDataDir).
func (n *node) findData() (err error) {
	// If the configuration on the machine names no data directory, assume "data", which 'fencepost init' writes.
	configured := cmp.Or(parseConfig(n.onMachine(configFile)).DataDir, "data")
	if !path.IsAbs(configured) {
		configured = path.Join(n.machine.directory, configured)
	}
	n.machine.data, err = n.readIdentity(cmp.Or(n.machine.service.dataDir, configured))
	if err != nil {
		return err
	}
	other, err := n.readIdentity(configured)
	if other.ClusterID != "" && other.ID != n.machine.data.ID {
		n.machine.strayMemberID = other.ID
		n.machine.strayDataDir = configured
	}
	return err
}

// readIdentity returns the identity in a data directory on the machine. It is zero if there is none.
func (n *node) readIdentity(dataDir string) (id datadir.Identity, err error) {
	name := path.Join(dataDir, "node.json")
	found, err := n.describe([]string{name}, ignoreSkew)
	_ = json.Unmarshal(found[name].content, &id) // the node itself reports a damaged file
	return id, err
}

// ignoreSkew stands in for the result of clockSkew where a file's time is not needed.
const ignoreSkew time.Duration = 0

// clockSkew returns how far the machine's clock is ahead of the local one, or a negative duration if it is behind. The
// machine read its clock at some unknown time during the call. So only the part of the difference that lies outside the
// call counts, and a slow answer never exaggerates the skew.
func (n *node) clockSkew() (time.Duration, error) {
	askedAt := time.Now()
	lines, err := n.session.call("clock")
	answeredAt := time.Now()
	if err != nil {
		return 0, err
	}
	remoteTime, err := parseTime(fields(lines)["clock"])
	afterAnswer := max(0, remoteTime.Sub(answeredAt))
	beforeRequest := min(0, remoteTime.Sub(askedAt))
	return afterAnswer + beforeRequest, err
}

// parseTime parses a Unix time of the form SECONDS.NANOSECONDS.
func parseTime(text string) (time.Time, error) {
	whole, fraction, _ := strings.Cut(text, ".")
	seconds, errSeconds := strconv.ParseInt(whole, 10, 64)
	nanos, errNanos := strconv.ParseInt(fraction, 10, 64)
	if errSeconds != nil || errNanos != nil {
		return time.Time{}, fmt.Errorf("the machine prints the time %q: it needs date and stat from GNU coreutils", text)
	}
	return time.Unix(seconds, nanos), nil
}

// describe returns those of the named files that exist on the machine. It fetches the content only of the files that
// a push parses. skew is the result of clockSkew, and is subtracted from the files' times.
func (n *node) describe(names []string, skew time.Duration) (map[string]file, error) {
	needContent := []string{configFile, permissionsFile, "api.crt", "api-ca.crt", "raft.crt", "raft-ca.crt", restartFile, formerConfigFile, "node.json"}
	var commands []string
	for i, name := range names {
		content := ""
		if slices.Contains(needContent, path.Base(name)) {
			content = "content"
		}
		// The output line for this file will begin with i. The argument "content" asks for the content, too.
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

// parseFile parses the output of the shell function describe: KIND CHECKSUM OWNER MODE TIME [BASE64-CONTENT].
func parseFile(answer string, skew time.Duration) (file, error) {
	words := strings.Fields(answer)
	if len(words) < 5 {
		return file{}, errors.New("the machine's answer is incomplete")
	}
	written, err := parseTime(words[4])
	f := file{notRegular: words[0] != "regular", checksum: words[1], ownerID: words[2], mode: words[3], written: written.Add(-skew)}
	if err == nil && len(words) > 5 {
		f.content, err = base64.StdEncoding.DecodeString(words[5])
	}
	return f, err
}

// readService updates n.machine.service, from the machine's listening sockets and from 'systemctl show'.
func (n *node) readService() error {
	port := cmp.Or(parseConfig(n.onMachine(configFile)).listenPort(), n.Port)
	// The port is passed in hex, as /proc/net/tcp lists it.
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
	}
	n.machine.service = s
	return nil
}

// onMachine returns the content of a file on the machine. It returns nil if the file is missing, if its content was not
// fetched, or if it is an unedited sample from the operating system package.
func (n *node) onMachine(name string) []byte {
	if f := n.machine.files[name]; !isSample(f.checksum) {
		return f.content
	}
	return nil
}

// modeOf returns the mode with which a file is installed. Jobs on the machine may read certificates, and all other
// files are private.
func modeOf(name string) string {
	if strings.HasSuffix(name, ".crt") {
		return "644"
	}
	return "600"
}

// install writes files to a staging directory on the machine, and then moves them into place. That fails if a file to
// be replaced has changed since the push read it. The old versions of the files named in keep are saved in .replaced.
func (n *node) install(files map[string][]byte, keep []string) error {
	// commit collects the words of the final command, which moves the files into place. It gets each file's name, and
	// the checksum that the file to be replaced must still have ("none" if there is no such file).
	commands, commit := []string{"begin_staging"}, []string{"commit"}
	// In reverse alphabetical order, each private key precedes its certificate, and the hidden bookkeeping files come
	// last.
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
