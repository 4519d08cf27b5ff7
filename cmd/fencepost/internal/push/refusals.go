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

// This file has the checks that keep a push from overwriting another node's files, or edits that were made on a
// machine. They rely on the cluster directory's history (setup.Export.ReplacedAt), which has the checksum of each
// version that a folder's file has had, and the time when that version was replaced.

// checkMachines returns an error if the push must not change any machine. One unexpected file stops the whole push: if
// the file came from a newer copy of the cluster directory, this copy is outdated for every node.
//
// checkMachines also records the conflicts that --overwrite allows in n.overwritten. If ssh has reached the wrong
// machine for a node, it sets n.failure. That stops the push only if the user has selected that node.
func (p *push) checkMachines() error {
	var reasons, overwritable []string
	for _, n := range p.withoutFailure() {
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
			case why == "": // no conflict
			case n.machine.files[name].notRegular:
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

// wrongMachine returns an error if the machine that ssh has reached does not belong to this node. No flag overrides
// that.
func (p *push) wrongMachine(n *node) error {
	machineCAs := certificatesIn(n.onMachine("raft-ca.crt"))
	_, known := p.export.ReplacedAt(n.Name, "raft-ca.crt", n.machine.files["raft-ca.crt"].checksum)
	// The machine's Raft CAs are not in the history, and none of them is in the folder.
	if !known && len(machineCAs) > 0 && len(without(machineCAs, certificatesIn(n.Files["raft-ca.crt"]))) == len(machineCAs) {
		return fmt.Errorf("%s has none of this directory's CAs: it is a node of another cluster, or this directory is an outdated copy", n.Host)
	}
	// The machine's data directory, or its configuration, has the name of another node.
	for _, name := range []string{n.machine.data.Name, parseConfig(n.onMachine(configFile)).Name} {
		if name != "" && name != n.Name {
			return fmt.Errorf("%s has the data or the configuration of node %s: check the address, or remove that node's files there", n.Host, name)
		}
	}
	// On a machine that has no node's files yet, the only clue is the IP address on which the node is to listen. The
	// machine must have that address. Loopback and wildcard addresses are not checked.
	listen, err := netip.ParseAddrPort(parseConfig(n.Files[configFile]).HTTPAddr)
	ip, isNew := listen.Addr(), n.onMachine("raft.crt") == nil
	if isNew && err == nil && ip.IsGlobalUnicast() && n.machine.lacksAddress(ip) {
		return fmt.Errorf("ssh leads to a machine without the address %s: check your ssh configuration; behind NAT, change http-addr and raft-addr in the node's folder", ip)
	}
	return nil
}

// conflict returns the reason why a file on the machine must not be replaced, or "" if it may be. It may be replaced if
// it is merely outdated: the folder once had this version, and the machine got it before the folder moved on to a newer
// one.
func (p *push) conflict(n *node, name string) string {
	f, exists := n.machine.files[name]
	// Nothing can be lost if the file is missing, equals the folder's, or is the package's unedited sample file.
	if !exists || f.checksum == setup.Checksum(n.Files[name]) || isSample(f.checksum) && !f.notRegular {
		return ""
	}
	checksums := []string{f.checksum}
	// A push from another copy of the cluster directory may have added join-only. That is no conflict, so also
	// compare the file as it was without that setting.
	if name == configFile {
		withoutPushedLine := setup.WithoutPushedJoinOnly(f.content)
		withJoinOnly, _ := setup.WithJoinOnly(n.Files[name])
		// The machine's file and the folder's differ only in join-only.
		if f.checksum == setup.Checksum(withJoinOnly) || slices.Equal(withoutPushedLine, setup.WithoutPushedJoinOnly(n.Files[name])) {
			return ""
		}
		// The push that added join-only has left a note with the checksum and time that the file had before. Check
		// whether that earlier file was merely outdated.
		if before, ok := n.configBeforeJoinOnly(); ok {
			if replaced, known := p.export.ReplacedAt(n.Name, name, before.Checksum); known && !before.Written.After(replaced) {
				return ""
			}
		}
		checksums = append(checksums, setup.Checksum(withoutPushedLine))
	}
	why := "was changed on the machine, or is from another copy of this directory"
	for _, checksum := range checksums {
		if replaced, known := p.export.ReplacedAt(n.Name, name, checksum); known && !f.notRegular {
			// A known checksum is not enough, because an edit can restore an earlier version exactly: for example,
			// removing a principal that was added last. The time of the write reveals such an edit.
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

// differingPrincipals describes, as a suffix for a message, what overwriting the machine's permissions with the
// folder's would change. It reveals no secret.
func differingPrincipals(onMachine, inFolder *access.Policy) string {
	if onMachine == nil {
		return "; it is not valid"
	}
	var effects []string
	for name, principal := range inFolder.Principals {
		if other := onMachine.Principals[name]; other == nil {
			effects = append(effects, "add "+name)
		} else if !reflect.DeepEqual(other, principal) {
			effects = append(effects, "change "+name)
		}
	}
	for name := range onMachine.Principals {
		if inFolder.Principals[name] == nil {
			effects = append(effects, "remove "+name)
		}
	}
	if !slices.Equal(onMachine.NodeSecrets(), inFolder.NodeSecrets()) {
		effects = append(effects, "change the node secret")
	}
	if len(effects) == 0 {
		return "; it grants the same as this directory's"
	}
	slices.Sort(effects)
	return "; a push would " + strings.Join(effects, ", ")
}
