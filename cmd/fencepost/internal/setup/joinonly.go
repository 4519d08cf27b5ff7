package setup

import (
	"bytes"
	"errors"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// This file edits the setting join-only in a node's configuration. With that setting, a node without data may join a
// cluster, but never form a new one, which would have no keys or jobs' records. A push turns it on once the cluster
// has formed.

const (
	joinOnlyKey = "join-only"
	// pushedJoinOnlyLine is the line that a push adds to a node's configuration. Pushes recognize the line by its exact
	// text, so never reword it.
	pushedJoinOnlyLine = joinOnlyKey + ": true # the cluster has formed, so empty nodes must not form another"
)

// HasPushedJoinOnly reports whether a push has added join-only to a node's configuration.
func HasPushedJoinOnly(config []byte) bool { return len(WithoutPushedJoinOnly(config)) < len(config) }

// WithoutPushedJoinOnly returns a configuration as it was before a push added join-only: it removes the indented line
// pushedJoinOnlyLine.
func WithoutPushedJoinOnly(config []byte) []byte {
	return regexp.MustCompile(`(?m)^ +`+pushedJoinOnlyLine+`\r?\n`).ReplaceAll(config, nil)
}

// WithJoinOnly returns a node's configuration with join-only turned on. If possible, it only inserts the line
// pushedJoinOnlyLine, and keeps all other bytes. That matters if operators have several copies of the cluster
// directory. A push from another copy can remove the line again, and find the checksum of the result among the file's
// known versions.
func WithJoinOnly(config []byte) ([]byte, error) {
	config = WithoutPushedJoinOnly(config)
	doc, server, err := serverSection(config)
	if err != nil {
		return nil, err
	}
	if isJoinOnly(config) {
		return config, nil
	}
	// Insert the line above the first setting of the section, with the same indentation. The YAML parser counts lines
	// and columns from 1.
	first := server.Content[0]
	lines := bytes.SplitAfter(config, []byte("\n"))
	line := strings.Repeat(" ", first.Column-1) + pushedJoinOnlyLine + "\n"
	lines = slices.Insert(lines, min(first.Line-1, len(lines)), []byte(line))
	if marked := bytes.Join(lines, nil); isJoinOnly(marked) {
		return marked, nil
	}
	// Inserting a line has not worked: the file sets join-only to false, or the section is written in braces.
	server.set(joinOnlyKey, true)
	return encode(doc)
}

// WithoutJoinOnly returns a node's configuration without join-only, whether a push or the operator has set it.
func WithoutJoinOnly(config []byte) ([]byte, error) {
	config = WithoutPushedJoinOnly(config)
	doc, server, err := serverSection(config)
	if err != nil {
		return nil, err
	}
	// A YAML mapping's Content holds names and values alternately. get returns a setting's value, which is not in
	// Content if the setting is absent.
	valueIndex := slices.Index(server.Content, server.get(joinOnlyKey))
	if valueIndex < 0 {
		return config, nil
	}
	server.Content = slices.Delete(server.Content, valueIndex-1, valueIndex+1) // both the name and the value
	return encode(doc)
}

func isJoinOnly(config []byte) bool {
	var top struct {
		Server struct {
			JoinOnly bool `yaml:"join-only"`
		}
	}
	return yaml.Unmarshal(config, &top) == nil && top.Server.JoinOnly
}

// serverSection parses a configuration, and returns the whole document and its section 'server'.
func serverSection(config []byte) (*yaml.Node, *settings, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal(config, &doc); err != nil {
		return nil, nil, err
	}
	if len(doc.Content) > 0 {
		top := settings{Node: doc.Content[0]}
		if server := top.get("server"); len(server.Content) > 0 {
			return &doc, &settings{Node: server}, nil
		}
	}
	return nil, nil, errors.New("it has no section 'server'")
}

// SaveConfig replaces the configuration file in a node's folder, for a push. It first records the new version's
// checksum in history.json, so that later pushes recognize that version on the machine.
func (e *Export) SaveConfig(n Node, config []byte) error {
	e.plan.history.versionsOf(n.Name, configFile).setCurrent(config, time.Now())
	if err := e.saveHistory(); err != nil {
		return err
	}
	return replace(e.Path(path.Join(n.folder(), configFile)), config, publicFileMode)
}
