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

const (
	joinOnlyKey = "join-only"
	// formedMark is the line that a push adds to a node's configuration. Pushes recognize it by its text, so never reword it.
	formedMark = joinOnlyKey + ": true # the cluster has formed, so empty nodes must not form another"
)

// HasFormedMark reports whether a push has added join-only to a node's configuration.
func HasFormedMark(config []byte) bool { return len(WithoutFormedMark(config)) < len(config) }

// WithoutFormedMark returns a configuration as it was before a push added join-only.
func WithoutFormedMark(config []byte) []byte {
	return regexp.MustCompile(`(?m)^ +`+formedMark+`\r?\n`).ReplaceAll(config, nil)
}

// WithJoinOnly returns a node's configuration with join-only on. Where it can, it adds one line and
// keeps all other bytes, so that another copy of the directory still recognizes the file.
func WithJoinOnly(config []byte) ([]byte, error) {
	config = WithoutFormedMark(config)
	doc, server, err := serverSection(config)
	if err != nil {
		return nil, err
	}
	if isJoinOnly(config) {
		return config, nil
	}
	first := server.Content[0]
	lines := bytes.SplitAfter(config, []byte("\n"))
	line := strings.Repeat(" ", first.Column-1) + formedMark + "\n"
	lines = slices.Insert(lines, min(first.Line-1, len(lines)), []byte(line))
	if marked := bytes.Join(lines, nil); isJoinOnly(marked) {
		return marked, nil
	}
	server.set(joinOnlyKey, true) // it was false, or the section is in braces
	return encode(doc)
}

// WithoutJoinOnly returns a node's configuration without join-only, whoever has set it.
func WithoutJoinOnly(config []byte) ([]byte, error) {
	config = WithoutFormedMark(config)
	doc, server, err := serverSection(config)
	if err != nil {
		return nil, err
	}
	value := slices.Index(server.Content, server.get(joinOnlyKey))
	if value < 0 {
		return config, nil
	}
	server.Content = slices.Delete(server.Content, value-1, value+1)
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

// SaveConfig replaces the configuration file in a node's folder.
func (e *Export) SaveConfig(n Node, config []byte) error {
	e.plan.history.of(n.Name, configFile).setCurrent(config, time.Now())
	if err := e.saveHistory(); err != nil {
		return err
	}
	return replace(e.Path(path.Join(n.folder(), configFile)), config, publicFile)
}
