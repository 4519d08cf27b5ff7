package access

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"fencepost/internal/yamlindent"
)

// newDecoder returns a YAML decoder for text. It accepts the directive "%YAML 1.2", which the library would refuse.
func newDecoder(text string) *yaml.Decoder {
	return yaml.NewDecoder(strings.NewReader(yamlindent.AsYAML11(text)))
}
