package workspace

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

func hostKeyOf(fill byte) string {
	key, _ := ssh.NewPublicKey(ed25519.PublicKey(bytes.Repeat([]byte{fill}, ed25519.PublicKeySize))) // the size is valid
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

func TestHostKeyIsAddedOnlyForUnknownServer(t *testing.T) {
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip("ssh-keygen is not installed")
	}

	offered := wire.RepoHostKey{URL: "git.example:app", Host: "git.example", Key: hostKeyOf(1)}
	path := os.Getenv("PATH")
	for name, c := range map[string]struct {
		knownHosts, url, path string
		added                 bool
	}{
		"no file":               {"", offered.URL, path, true},
		"other repository":      {"", "git.example:other", path, false},
		"unknown server":        {"other.example " + hostKeyOf(2), offered.URL, path, true},
		"changed key":           {"git.example " + hostKeyOf(2), offered.URL, path, false},
		"certificate authority": {"@cert-authority *.example " + hostKeyOf(2), offered.URL, path, false},
		"no ssh-keygen":         {"other.example " + hostKeyOf(2), offered.URL, t.TempDir(), false},
	} {
		g := &gitRunner{manager: new(Manager), env: []string{"PATH=" + c.path}, hostKeys: []wire.RepoHostKey{offered}, readTimeout: gitReadTimeout}
		g.manager.Account.Home = t.TempDir()
		file := filepath.Join(g.manager.Account.Home, ".ssh", "known_hosts")
		if c.knownHosts != "" {
			if err := errors.Join(os.Mkdir(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(c.knownHosts), 0o600)); err != nil {
				t.Fatal(err)
			}
		}

		want := c.knownHosts
		if c.added {
			want += "\ngit.example " + offered.Key + "\n"
		}

		added := g.addToKnownHosts(t.Context(), c.url)
		if got, _ := os.ReadFile(file); added != c.added || string(got) != want {
			t.Errorf("%s: got %t, %q; want %t, %q", name, added, got, c.added, want)
		}
	}
}
