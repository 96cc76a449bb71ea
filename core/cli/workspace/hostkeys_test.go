package workspace

import (
	"testing"
)

func TestKnownHostsName(t *testing.T) {
	for url, want := range map[string]string{
		"git@Git.example.org:web.git":        "git.example.org",
		"ssh://git@git.example.org:22/web":   "git.example.org",
		"ssh://git@git.example.org:2222/web": "[git.example.org]:2222",
		"https://git.example.org/web":        "",
		"/srv/a:b":                           "",
		"git@127.0.0.1:web":                  "",
	} {
		if got := knownHostsName(url); got != want {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}
