package access

import (
	"strings"

	"go.yaml.in/yaml/v3"

	"fencepost/internal/yamlindent"
)

func newDecoder(text string) *yaml.Decoder {
	return yaml.NewDecoder(strings.NewReader(yamlindent.AsYAML11(text)))
}
