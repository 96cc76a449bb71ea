package sshconfig

import (
	"os"
	"path/filepath"
	"testing"
)

func findUserIn(t *testing.T, config string) string {
	home := t.TempDir()
	os.MkdirAll(home+"/.ssh/hosts.d", 0o700)
	os.WriteFile(home+"/.ssh/hosts.d/web", []byte("Host web.test-suffix\n  User included\n"), 0o600)
	os.WriteFile(home+"/.ssh/user", []byte("User inside\n"), 0o600)
	file := filepath.Join(home, ".ssh", "config")
	os.WriteFile(file, []byte(config), 0o600)

	r := Resolver{Getenv: func(string) string { return home }}
	return r.FindUserFor("web.test-suffix", UserSearch{PatternEnding: ".test-suffix", ExtraFiles: []string{file}, Ignored: "own"}).User
}

var userRows = []struct{ name, config, want string }{
	{"the host's own block", "Host web.test-suffix\n  User alice\n", "alice"},
	{"as an editor on Windows saves it", "host = other Web.test-suffix # ours\r\n\tuser=\"alice\"\r\n", "alice"},
	{"all names with the suffix", "Host *.test-suffix\n  User alice\n", "alice"},
	{"the same user for all hosts", "Host *\n  User alice\nHost web.test-suffix\n  User alice\n", "alice"},
	{"a Match", "Match host db.test-suffix,web.test-suffix\n  User alice\n", "alice"},
	{"an included file", "Include hosts.d/*\n", "included"},
	{"a file that the block includes", "Host web.test-suffix\n  Include ~/.ssh/user\n", "inside"},
	{"after the ignored user", "Host *.test-suffix\n  User own\nHost web.test-suffix\n  User alice\n", "alice"},
	{"all hosts", "User alice\nHost *\n  User alice\nMatch all\n  User alice\n", ""},
	{"a pattern that fits by chance", "Host web*\n  User alice\n", ""},
	{"an excluded host", "Host *.test-suffix !web.*\n  User alice\n", ""},
	{"the next block", "Host web.test-suffix\n  UserKnownHostsFile x\nHost db.test-suffix\n  User alice\n", ""},
	{"a file that includes itself", "Include config\n", ""},
}

func TestOnlyUserMeantForHostCounts(t *testing.T) {
	for _, row := range userRows {
		t.Run(row.name, func(t *testing.T) {
			if got := findUserIn(t, row.config); got != row.want {
				t.Errorf("got %q, want %q", got, row.want)
			}
		})
	}
}

func FuzzIgnoredUserNeverCounts(f *testing.F) {
	for _, row := range userRows {
		f.Add(row.config)
	}
	f.Fuzz(func(t *testing.T, config string) {
		if findUserIn(t, config) == "own" {
			t.Error("got the ignored user")
		}
	})
}
