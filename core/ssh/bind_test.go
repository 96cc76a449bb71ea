package ssh_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
)

// The ssh-agent holds the only keys, each restricted to one server with ssh-add -h.
func TestKeyRestrictedToAHostLogsIn(t *testing.T) {
	jump, target := sshServer(t, ""), sshServer(t, "")
	w := newWorld(t, jump, target)
	w.yes()
	socket := agentOf(t, 0)

	known := t.TempDir() + "/known_hosts"
	if err := os.WriteFile(known, fmt.Appendf(nil, "jump %s\ntarget %s\n", jump.HostKey(), target.HostKey()), 0o600); err != nil {
		t.Fatal(err)
	}

	for host, file := range map[string]string{"jump": jump.KeyPath(), "target": target.KeyPath()} {
		add := exec.Command("ssh-add", "-q", "-H", known, "-h", host, file)
		add.Env = append(os.Environ(), "SSH_AUTH_SOCK="+socket)
		if out, err := add.CombinedOutput(); err != nil {
			t.Skipf("ssh-add cannot restrict keys: %v: %s", err, out)
		}
	}

	for _, hop := range w.route.Chain.Hops() {
		hop.IdentityFiles = nil
		hop.IdentityAgent = socket
	}

	t.Run("jump host", func(t *testing.T) {
		if _, err := w.dial(); err != nil {
			t.Fatal(err)
		}
	})

	t.Run("target", func(t *testing.T) {
		o := operator(t, target)
		params := fleetssh.DialParams{Config: w.route.Chain.Target, Dial: o.params.Dial, Pins: hostkey.OpenStore(t.TempDir())}
		conn, err := fleetssh.Dial(t.Context(), params)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	})
}
