package credentials

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func openToken(t *testing.T, path string) *Source {
	t.Helper()
	s, err := Open(Config{TokenFile: path}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestATokenFileIsRereadHoweverItIsReplaced(t *testing.T) {
	for name, replace := range map[string]func(t *testing.T, dir string) error{
		"rename": func(t *testing.T, dir string) error {
			return os.Rename(writeFile(t, dir+"/new", "\ufeffSECRET-2\r\n"), dir+"/token")
		},
		"link swap": func(t *testing.T, dir string) error {
			err := os.Mkdir(dir+"/v2", 0o700)
			writeFile(t, dir+"/v2/token", "SECRET-2\n")
			return errors.Join(err, os.Symlink("v2", dir+"/next"), os.Rename(dir+"/next", dir+"/..data"))
		},
		"same size and time": func(t *testing.T, dir string) error {
			before, err := os.Stat(dir + "/token")
			if err != nil {
				return err
			}
			return os.Chtimes(writeFile(t, dir+"/token", "SECRET-2"), before.ModTime(), before.ModTime())
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := errors.Join(os.Mkdir(dir+"/v1", 0o700), os.Symlink("v1", dir+"/..data"), os.Symlink("..data/token", dir+"/token")); err != nil {
				t.Fatal(err)
			}
			writeFile(t, dir+"/v1/token", "SECRET-1")
			t.Chdir(dir)
			bubble.Test(t, func(t *testing.T) {
				s := openToken(t, "token")
				if err := errors.Join(os.Chdir("v1"), replace(t, dir)); err != nil {
					t.Fatal(err)
				}
				if got := s.Current(t.Context()).Token; got != "SECRET-1" {
					t.Errorf("got %q: the file is read for each request", got)
				}
				time.Sleep(RereadEvery)
				if got := s.Current(t.Context()).Token; got != "SECRET-2" {
					t.Errorf("got %q, want the new token", got)
				}
			})
		})
	}
}

func TestTheLastAcceptedTokenStandsInForARefusedOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		path := writeFile(t, filepath.Join(t.TempDir(), "token"), "old")
		s := openToken(t, path)
		send := func(want string, status int) {
			t.Helper()
			req := httptest.NewRequest(http.MethodGet, "/", nil)
			s.Authorize(req)
			if got := req.Header.Get("Authorization"); got != "Bearer "+want {
				t.Fatalf("got %q, want the token %q", got, want)
			}
			s.Observe(req, &http.Response{StatusCode: status})
		}
		send("old", http.StatusUnauthorized)
		if s.Rotating(time.Minute) {
			t.Error("a token that never worked counts as a rotation")
		}
		send("old", http.StatusOK)
		writeFile(t, path, "new")
		time.Sleep(RereadEvery)
		send("new", http.StatusUnauthorized)
		send("old", http.StatusUnauthorized)
		if !s.Rotating(time.Minute) {
			t.Error("both tokens are refused, and that does not count as a rotation")
		}
		time.Sleep(time.Minute)
		if s.Rotating(time.Minute) {
			t.Error("the rotation outlasts the patience")
		}
		send("new", http.StatusOK)
	})
}
