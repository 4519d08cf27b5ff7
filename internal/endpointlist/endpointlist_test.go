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
		if got := strings.Join(WithSchemes(tt.given, Settings{TLS: tt.hasTLSSettings}), " "); got != tt.want {
			t.Errorf("%q, with TLS settings %t: got %q, want %q", tt.given, tt.hasTLSSettings, got, tt.want)
		}
	}
}

func TestAnAuthTokenMeansTLSUnlessTheHostIsLoopback(t *testing.T) {
	for scheme, endpoints := range map[string][]string{
		"http://": {"localhost", "LocalHost:1", "localhost/a:b", "127.0.0.1:1", "127.255.0.10", "[::1]", "[::1]:1/path"},
		"https://": {
			"a:1", "10.0.0.1:1", "128.0.0.1:1", "0.0.0.0:1", ":1", "[::]:1", "[fd00::1]:1", "a/localhost", "localhost:1@a",
			"localhost.:1", "a.localhost:1", "localhost.example:1", "localho\u017ft:1", "127.0.0.1.example:1",
			"127.1:1", "127.0.0.01:1", "127.0.0.256:1", "2130706433:1", "[0:0:0:0:0:0:0:1]:1", "[::ffff:127.0.0.1]:1", "[::1%25lo]:1",
		},
	} {
		for _, endpoint := range endpoints {
			if got := WithSchemes([]string{endpoint}, Settings{AuthToken: true})[0]; got != scheme+endpoint {
				t.Errorf("got %s, want %s", got, scheme+endpoint)
			}
		}
	}
}

func TestOnlyEndpointsWithoutASchemeMakeAnAuthTokenMeanTLS(t *testing.T) {
	for given, want := range map[string]string{
		"localhost:1, a:1":       "https://localhost:1 https://a:1",
		"http://a:1,localhost:1": "http://a:1 http://localhost:1",
		"http://a:1,b:1":         "http://a:1 https://b:1",
		"localhost:1,,":          "http://localhost:1",
	} {
		if got := strings.Join(WithSchemes([]string{given}, Settings{AuthToken: true}), " "); got != want {
			t.Errorf("%s: got %q, want %q", given, got, want)
		}
	}
}
