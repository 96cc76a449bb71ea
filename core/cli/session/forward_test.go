package session

import (
	"net"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
)

func TestParseForward(t *testing.T) {
	for word, want := range map[string]forwardSpec{
		"8080":                    {"127.0.0.1", 8080, "8080"},
		"0:8080":                  {"127.0.0.1", 0, "8080"},
		"9000:8080":               {"127.0.0.1", 9000, "8080"},
		"127.0.0.2:9000:8080":     {"127.0.0.2", 9000, "8080"},
		"localhost:0:8080":        {"127.0.0.1", 0, "8080"},
		"9000:localhost:80":       {"127.0.0.1", 9000, "80"},
		"[::1]:9000:127.0.0.1:80": {"::1", 9000, "80"},
		"1:example.org:80":        {"127.0.0.1", 1, "example.org:80"},
		"[::1]:0:app_db_1:5432":   {"::1", 0, "app_db_1:5432"},
		"1:192.0.2.1:80":          {"127.0.0.1", 1, "192.0.2.1:80"},
		"1:[fe80::1%eth0]:80":     {"127.0.0.1", 1, "[fe80::1%eth0]:80"},
		"0:/run/a:80":             {"127.0.0.1", 0, "/run/a:80"},
		"[::1]:0:8080":            {"::1", 0, "8080"},
		"0:/run/a:b.sock":         {"127.0.0.1", 0, "/run/a:b.sock"},
		"5432:~/s.sock":           {"127.0.0.1", 5432, "~/s.sock"},
		"[::1]:1:/run/a b:c.sok":  {"::1", 1, "/run/a b:c.sok"},
	} {
		if got, err := parseForward(word); err != nil || got != want {
			t.Errorf("%s: parseForward(word): got %+v, error %v; want %v and no error", word, got, err, want)
		}
	}

	for _, word := range []string{"", ":", "0", "x", "70000", "-1", "+80", "/run/x.sock",
		"~/x", "1:0", "1:x", "1:2:3", "0.0.0.0:1:db:2", "db:80", "1:db:0", "1:db:65536", "1::80",
		"1:2001:db8::1:80", "1:[db]:80", "1:[::1:80", "1:a b:80", "1:[fe80::1%\x1b]:80", "1:" + strings.Repeat("a", 254) + ":80", "0.0.0.0:1:2", "*:1:2",
		"192.0.2.1:1:2", "[::]:1:2", "[::1]:x:2", "[::1:1:2", "localhost:1", "1:localhost:0",
		"1:localhost:", "1:localhost:/x", "example.org:1:2", "1:../x", ":1:2", "127.0.0.1:+1:2"} {
		if got, err := parseForward(word); err == nil {
			t.Errorf("%q was taken as %+v", word, got)
		} else if fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("%q: parseForward(word): got %v, want exit fault.Usage", word, err)
		}
	}
}

func FuzzForward(f *testing.F) {
	for _, s := range []string{"8080", "[::1]:0:/x", "localhost:1:2", "127.1.1.1:1:~/x", "1:db:2", "1:[::2]:3"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, word string) {
		s, err := parseForward(word)
		if err == nil && (!net.ParseIP(s.localBindAddr).IsLoopback() || s.remoteTarget == "") {
			t.Errorf("%q leads from %q to %q", word, s.localBindAddr, s.remoteTarget)
		}
	})
}
