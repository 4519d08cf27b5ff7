package push

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/setup"
	"fencepost/httpapi/access"
)

// refusal says why no machine may be changed. One unexpected file stops all: if it came from a newer
// copy of the directory, this copy's files are outdated for every node.
func (p *push) refusal() error {
	var reasons, overwritable []string
	for _, n := range p.reached() {
		if err := p.wrongMachine(n); err != nil {
			n.failure = err
			if n.selected {
				reasons = append(reasons, fmt.Sprintf("%s: %v", n.Name, err))
			}
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(n.Files)) {
			why, flag := p.conflict(n, name), n.Name+"/"+name
			switch {
			case why == "":
			case n.machine.files[name].special:
				reasons = append(reasons, fmt.Sprintf("%s: %s is a symbolic link or no regular file: replace it with a file", n.Name, path.Join(n.machine.directory, name)))
			case slices.Contains(p.Overwrite, flag):
				n.overwritten = append(n.overwritten, name)
			default:
				reasons = append(reasons, fmt.Sprintf("%s: %s %s", n.Name, path.Join(n.machine.directory, name), why))
				overwritable = append(overwritable, "--overwrite "+display.Quoted(flag))
			}
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	text := "no machine was changed:\n  " + strings.Join(reasons, "\n  ")
	if len(overwritable) > 0 {
		text += "\nIf somebody has pushed from another copy of " + display.Quoted(p.export.Path("")) + ", use that copy.\n" +
			"Otherwise make the machine's changes here, too, and then repeat the command with: " + strings.Join(overwritable, " ")
	}
	return errors.New(text)
}

// wrongMachine says why a machine is not this node's. No flag overrides that.
func (p *push) wrongMachine(n *node) error {
	theirs := certificatesIn(n.has("raft-ca.crt"))
	_, known := p.export.Origin(n.Name, "raft-ca.crt", n.machine.files["raft-ca.crt"].checksum)
	if !known && len(theirs) > 0 && len(without(theirs, certificatesIn(n.Files["raft-ca.crt"]))) == len(theirs) {
		return fmt.Errorf("%s has none of this directory's CAs: it is a node of another cluster, or this directory is an outdated copy", n.Host)
	}
	for _, name := range []string{n.machine.data.Name, parseConfig(n.has(configFile)).Name} {
		if name != "" && name != n.Name {
			return fmt.Errorf("%s has the data or the configuration of node %s: check the address, or remove that node's files there", n.Host, name)
		}
	}
	listen, err := netip.ParseAddrPort(parseConfig(n.Files[configFile]).HTTPAddr)
	ip, isNew := listen.Addr(), n.has("raft.crt") == nil
	if isNew && err == nil && ip.IsGlobalUnicast() && n.machine.lacks(ip) {
		return fmt.Errorf("ssh leads to a machine without the address %s: check your ssh configuration; behind NAT, change http-addr and raft-addr in the node's folder", ip)
	}
	return nil
}

// conflict says why a file on a machine must not be replaced; "": it may.
func (p *push) conflict(n *node, name string) string {
	f, exists := n.machine.files[name]
	if !exists || f.checksum == setup.Checksum(n.Files[name]) || isSample(f.checksum) && !f.special {
		return ""
	}
	checksums := []string{f.checksum}
	if name == configFile { // a push from another copy of the directory may have added join-only
		unmarked := setup.WithoutFormedMark(f.content)
		protected, _ := setup.WithJoinOnly(n.Files[name])
		if f.checksum == setup.Checksum(protected) || slices.Equal(unmarked, setup.WithoutFormedMark(n.Files[name])) {
			return ""
		}
		if before, ok := n.configBeforeProtection(); ok {
			if replaced, known := p.export.Origin(n.Name, name, before.Checksum); known && !before.Written.After(replaced) {
				return ""
			}
		}
		checksums = append(checksums, setup.Checksum(unmarked))
	}
	why := "was changed on the machine, or is from another copy of this directory"
	for _, checksum := range checksums {
		if replaced, known := p.export.Origin(n.Name, name, checksum); known && !f.special {
			// Removing a principal on the machine can give exactly the file from before it was added.
			if !f.written.After(replaced) {
				return ""
			}
			why = "was changed back to an earlier version at " + f.written.UTC().Format(time.RFC3339)
		}
	}
	if name == permissionsFile {
		why += differingPrincipals(parsePolicy(f.content), parsePolicy(n.Files[name]))
	}
	return why
}

// differingPrincipals says what overwriting a machine's permissions would do, without any secret.
func differingPrincipals(theirs, ours *access.Policy) string {
	if theirs == nil {
		return "; it is not valid"
	}
	var effects []string
	for name, principal := range ours.Principals {
		if other := theirs.Principals[name]; other == nil {
			effects = append(effects, "add "+name)
		} else if !reflect.DeepEqual(other, principal) {
			effects = append(effects, "change "+name)
		}
	}
	for name := range theirs.Principals {
		if ours.Principals[name] == nil {
			effects = append(effects, "remove "+name)
		}
	}
	if !slices.Equal(theirs.NodeSecrets(), ours.NodeSecrets()) {
		effects = append(effects, "change the node secret")
	}
	if len(effects) == 0 {
		return "; it grants the same as this directory's"
	}
	slices.Sort(effects)
	return "; a push would " + strings.Join(effects, ", ")
}
