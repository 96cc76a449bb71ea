package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// The names that docs/guides/start.md uses for the plane and the machine.
const (
	startPlane   = "fleet.example.org"
	startMachine = "box.example.net"
)

// commands returns the lines that a reader of the page types: those in sh blocks, and those
// after "$ " in console blocks.
func commands(page string) []string {
	var lines []string
	block := ""
	for line := range strings.Lines(page) {
		line = strings.TrimSuffix(line, "\n")
		switch {
		case strings.HasPrefix(line, "```"):
			if block != "" {
				block = ""
			} else {
				block = strings.TrimPrefix(line, "```") + " "
			}
		case block == "sh ":
			lines = append(lines, line)
		case block == "console " && strings.HasPrefix(line, "$ "):
			lines = append(lines, line[2:])
		}
	}
	return lines
}

// TestStartPageWorks types the commands of docs/guides/start.md in order, on a new plane and a new machine. The shell that
// runs the commands sees replacements for /etc/hosts and for ssh's configuration, so that the host names on the page
// lead to hosts of the lab.
func TestStartPageWorks(t *testing.T) {
	t.Parallel()
	lab.Need(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*hangAfter)
	defer cancel()
	l, err := lab.New(ctx, t, lab.Options{Label: t.Name()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	h, err := l.Host(ctx, lab.HostSpec{Name: "h1", Accounts: []lab.Account{{Name: "dana"}}})
	if err != nil {
		t.Fatal(err)
	}
	if out, err := h.Exec(ctx, "root", "sh", "-c", fmt.Sprintf("echo %s %s >>/etc/hosts", l.PlaneAddr(), startPlane)); err != nil {
		t.Fatalf("cannot change /etc/hosts: %v: %s", err, out)
	}
	page, err := os.ReadFile("../../../docs/guides/start.md")
	if err != nil {
		t.Fatal(err)
	}
	typed := commands(string(page))
	if len(typed) < 15 {
		t.Fatalf("the page has only %d commands: %q", len(typed), typed)
	}

	dir := t.TempDir()
	var known strings.Builder
	for _, key := range h.HostKeys() {
		fmt.Fprintf(&known, "%s %s\n", startMachine, key)
	}
	key, err := os.ReadFile(l.KeyPath())
	if err != nil {
		t.Fatal(err)
	}
	public, err := os.ReadFile(l.KeyPath() + ".pub")
	if err != nil {
		t.Fatal(err)
	}
	pin := regexp.MustCompile(`sha256:[0-9a-f]+…?`)
	var script strings.Builder
	script.WriteString("set -eu\n")
	for _, line := range typed {
		fmt.Fprintf(&script, "echo '$' %s >&2\n", quote(line))
		switch {
		case strings.HasPrefix(line, "planed init"):
			line += " >init.txt; cp plane/owner.invite ." // the page tells the reader to copy the invitation
		case strings.HasPrefix(line, "planed serve"):
			line += " --listen " + l.PlaneAddr() + ":8443 2>plane.log & plane=$!; trap 'kill $plane; wait $plane || true' EXIT; until curl -ks https://" + startPlane + ":8443/healthz >/dev/null; do kill -0 $plane; done"
		case strings.HasPrefix(line, "fleet login"):
			line = pin.ReplaceAllString(line, "$(sed -n 's/^ca_pin *//p' init.txt)")
		}
		script.WriteString(line + "\n")
	}
	files := map[string]string{
		"home/.ssh/id_ed25519": string(key), "home/.ssh/id_ed25519.pub": string(public),
		"hosts":       fmt.Sprintf("127.0.0.1 localhost\n%s %s\n%s %s\n", l.PlaneAddr(), startPlane, h.Addr(), startMachine),
		"ssh_config":  fmt.Sprintf("Host %s\n  User dana\n  IdentityFile %s\n  GlobalKnownHostsFile %s\n", startMachine, l.KeyPath(), filepath.Join(dir, "known_hosts")),
		"known_hosts": known.String(),
		"typed.sh":    script.String(),
		"run.sh": `set -eu
mount --bind hosts /etc/hosts
mount --bind ssh_config /etc/ssh/ssh_config
exec bash typed.sh`,
	}
	for name, content := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(ctx, "unshare", "--mount", "--propagation", "slave", "sh", "run.sh")
	cmd.Dir, cmd.WaitDelay = dir, 5*time.Second
	cmd.Env = []string{"HOME=" + dir + "/home", "PATH=" + bin + ":/usr/bin:/bin:/usr/sbin:/sbin", "LANG=C.UTF-8", "FLEET_NO_MUX=1"}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		log, _ := os.ReadFile(filepath.Join(dir, "plane.log"))
		t.Fatalf("%v\n%s\nthe plane's log:\n%s", err, out.String(), log)
	}
	for _, want := range []string{"box", "hello", "finished"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not printed:\n%s", want, out.String())
		}
	}
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
