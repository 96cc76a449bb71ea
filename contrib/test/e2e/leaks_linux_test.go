//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// TestNothingLeaks looks for secrets and addresses in places that must not contain them. It
// samples all processes of this computer, so it does not run in parallel with other tests.
func TestNothingLeaks(t *testing.T) { // R1, R18
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	ctx, stop := context.WithCancel(t.Context())
	seen := make(chan []byte, 1)

	go func() { // this goroutine ends when stop() is called
		var all []byte
		for ctx.Err() == nil {
			for _, pattern := range []string{"/proc/[0-9]*/cmdline", "/proc/[0-9]*/environ"} {
				files, _ := filepath.Glob(pattern)
				for _, f := range files {
					b, _ := os.ReadFile(f)
					if len(all) < 256<<20 {
						all = append(append(all, b...), '\n')
					}
				}
			}
		}

		seen <- all
	}()

	w.install(h, "dana", "box")
	w.must("fleet", "exec", "box", "--", "true")
	stop()
	text := string(<-seen)

	data := strings.TrimSpace(w.sh(h, "dana", "echo ~/.local/share/fleet-agent/*"))
	w.awaitRotated(h, "dana")
	var secrets []string
	for _, f := range []string{"credential", "credential.previous"} {
		var c wire.Credential
		if err := json.Unmarshal([]byte(w.sh(h, "dana", "cat "+data+"/"+f)), &c); err != nil || len(c.Secret) < 40 {
			t.Fatalf("%s contains no credential with a secret: %v", f, err)
		}
		secrets = append(secrets, c.Secret)
	}
	secrets = append(secrets, strings.TrimSpace(w.sh(h, "dana", "cat "+data+"/installation")))
	sessions, err := filepath.Glob(w.dir + "/home/.local/state/fleet/planes/*/session")
	if err != nil || len(sessions) != 1 {
		t.Fatalf("got sessions %v, error %v; want 1 entry in sessions and no error", sessions, err)
	}
	session, err := os.ReadFile(sessions[0])
	if err != nil {
		t.Fatal(err)
	}
	secrets = append(secrets, strings.TrimSpace(string(session)))

	where := map[string]string{
		"a command line or environment": text,
		"the plane's log":               w.log.String(),
		"the audit":                     w.must("fleet", "audit", "--json"),
		"the journal":                   w.sh(h, "root", "journalctl --no-pager -q"),
		"a unit file":                   w.sh(h, "root", "cat /home/dana/.config/systemd/user/*.service"),
		"the agent's log":               w.sh(h, "dana", "cat "+data+"/log/*"),
	}

	var plane strings.Builder
	err = filepath.WalkDir(w.dir+"/plane", func(p string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(p)
		plane.Write(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	where["the plane's files"] = plane.String()
	for place, content := range where {
		if content == "" {
			t.Errorf("%s: the test read nothing", place)
		}
		for i, s := range secrets {
			if strings.Contains(content, s) {
				t.Errorf("secret %d is in %s", i, place)
			}
		}
	}

	for _, place := range []string{"the plane's files", "the plane's log", "the audit"} {
		for _, addr := range []string{h.Addr(), w.lab.RouterAddr()} {
			if strings.Contains(where[place], addr) {
				t.Errorf("the address %s is in %s", addr, place)
			}
		}
	}

	if !strings.Contains(text, "fleet\x00install\x00") {
		t.Error("no command line of fleet install was recorded")
	}
	if tcp := w.sh(h, "root", "ss -ltnp | grep agentd || true"); tcp != "" {
		t.Errorf("agentd listens on TCP: %s", tcp)
	}
}
