package endpointlist

import (
	"strings"
	"testing"
)

func TestAnEndpointWithoutASchemeUsesTLSIfAnythingElseDoes(t *testing.T) {
	for _, tt := range []struct {
		given          []string
		hasTLSSettings bool
		want           string
	}{
		{[]string{"a:1", "HTTP://b:1"}, false, "http://a:1 http://b:1"},
		{[]string{"https:1,https.example"}, false, "http://https:1 http://https.example"},
		{[]string{" a:1 ,, [::1]:1/Path\r\n"}, true, "https://a:1 https://[::1]:1/Path"},
		{[]string{"a:1", "b:1, HTTPS://C:1"}, false, "https://a:1 https://b:1 https://C:1"},
		{[]string{"http://a:1,b:1"}, true, "http://a:1 https://b:1"},
		{[]string{" , ", ""}, true, ""},
	} {
		if got := strings.Join(WithSchemes(tt.given, tt.hasTLSSettings), " "); got != tt.want {
			t.Errorf("%q, with TLS settings %t: got %q, want %q", tt.given, tt.hasTLSSettings, got, tt.want)
		}
	}
}
