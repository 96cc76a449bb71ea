package install

import (
	"context"
	"crypto/ed25519"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// machineOnLoopback returns an install whose target machine is this computer. It connects
// to a real SSH server on loopback.
func machineOnLoopback(t *testing.T) *installer {
	t.Helper()
	s, err := loopback.Start(t.Context(), loopback.Options{SSHDConfig: "SetEnv HOME=" + t.TempDir() + "\n"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })

	conn, err := ssh.Dial(t.Context(), ssh.DialParams{
		Config: &sshconfig.Config{
			Alias:           "box",
			HostName:        "127.0.0.1",
			Port:            s.Port(),
			User:            s.User(),
			IdentityFiles:   []string{s.KeyPath()},
			IdentityFileSet: true,
		},
		Dial: func(ctx context.Context, c *sshconfig.Config) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(c.HostName, strconv.Itoa(c.Port)))
		},
		Pins: hostkey.OpenStore(t.TempDir())})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	if err := conn.PinHostKey(t.Context(), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}

	facts, err := conn.CollectFacts(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	env := &Env{}
	inst := env.NewInstallation(env.borrowSSH(conn, "box"), facts, agentpath.ScopeUser, agentpath.Dirs{Data: t.TempDir()})
	return &installer{env: env, inst: inst}
}

func authorized(t *testing.T, seed byte) (line, fingerprint string) {
	t.Helper()
	k, err := gossh.NewPublicKey(ed25519.NewKeyFromSeed([]byte(strings.Repeat(string(rune(seed)), ed25519.SeedSize))).Public())
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(gossh.MarshalAuthorizedKey(k))), gossh.FingerprintSHA256(k)
}

func TestInstallByNewOwnerReplacesSigners(t *testing.T) { // R37
	op := machineOnLoopback(t)
	own, _ := authorized(t, 'a')
	other, fingerprint := authorized(t, 'b')
	op.env.LoginPublicKey = own
	file := filepath.Join(op.inst.Dirs.Data, agentpath.SignersFile)
	long := strings.Repeat(other+"\n", 1000) // 80 KB

	ordersOnly := filepath.Join(op.inst.Dirs.Data, agentpath.OrderSignersFile)
	for _, x := range []struct {
		name, have string
		admits     bool
		want, note string
	}{
		{"first install", "", true, own + "\n", ""},
		{"machine without signers", "# none\n", false, own + "\n", ""},
		{"team", other + "\n" + own + " me\n", true, other + "\n" + own + " me\n", ""},
		{"large team", long + own + "\n", true, long + own + "\n", ""},
		{"new owner", other + "\n", true, own + "\n", "your key replaces the previous owner's signers (" + fingerprint + ")"},
		{"admitted machine of somebody else", other + "\n", false, other + "\n",
			"your key is not one of the machine's signers (" + fingerprint + "); to replace the signers, install with --signers FILE"},
		{"damaged list", "ssh-ed25519 A", true, own + "\n", "your key replaces the previous owner's signers (line 1 is not a public key)"},
	} {
		os.Remove(file)
		if err := os.WriteFile(ordersOnly, []byte(other), 0o600); err != nil {
			t.Fatal(err)
		}

		if x.have != "" {
			if err := os.WriteFile(file, []byte(x.have), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		op.newCredential = secret.Text{}
		if x.admits {
			op.newCredential = secret.New("fm_")
		}
		if x.admits && x.want != x.have {
			x.note = strings.TrimPrefix(x.note+"; removed the signers "+fingerprint+" (orders-only)", "; ")
		}

		note, err := op.installSigners(t.Context())
		if got, _ := os.ReadFile(file); err != nil || note != x.note || string(got) != x.want {
			t.Errorf("%s: %v, note %q, signers %q", x.name, err, note, got)
		}

		if got, err := os.ReadFile(ordersOnly); err != nil || (string(got) == "\n") != (x.admits && x.want != x.have) {
			t.Errorf("%s: the list of keys for orders only is %q, %v", x.name, got, err)
		}
	}
}

func TestInstallKeepsLimitsAndNamesDroppedKeys(t *testing.T) { // R37
	op := machineOnLoopback(t)
	own, _ := authorized(t, 'a')
	job, _ := authorized(t, 'b')
	old, fingerprint := authorized(t, 'c')
	data := op.inst.Dirs.Data
	err := os.WriteFile(filepath.Join(data, agentpath.OrderSignersFile), []byte(old), 0o600)
	if err == nil {
		op.opts.ReplacementSigners, _, err = signerfile.ParseStrict([]byte(own + "\n" + `command="id" ` + job))
	}
	if err != nil {
		t.Fatal(err)
	}

	note, err := op.installSigners(t.Context())
	if err != nil || !strings.Contains(note, fingerprint+" (orders-only)") {
		t.Errorf("note %q, %v", note, err)
	}

	full, _ := os.ReadFile(filepath.Join(data, agentpath.SignersFile))
	limited, _ := os.ReadFile(filepath.Join(data, agentpath.LimitedSignersFile))
	if string(full) != own+"\n" || !strings.Contains(string(limited), `command="id" `+job) {
		t.Errorf("full signers %q, limited signers %q", full, limited)
	}
}

func TestRemovalUnderOlderAgentReachesLimitedKeys(t *testing.T) { // R37
	data := t.TempDir()
	job, fingerprint := authorized(t, 'a')
	other, _ := authorized(t, 'b')
	keys, _, err := signerfile.ParseStrict([]byte(`command="id" ` + job + "\n" + `command="id" ` + other))
	const olderAgent = "#!/bin/sh\ncase $* in *--number*) exit 2; esac\nexit 5\n"
	file := filepath.Join(data, agentpath.LimitedSignersFile)

	err = errors.Join(err,
		os.WriteFile(file, signerfile.Format(keys), 0o600),
		os.Mkdir(filepath.Join(data, "current"), 0o700),
		os.WriteFile(filepath.Join(data, "agentd.sh"), []byte(olderAgent), 0o600),
		// Another process copies the program, because Linux refuses to run a file that a forked child still has open.
		exec.Command("install", "-m", "700", filepath.Join(data, "agentd.sh"), filepath.Join(data, "current", "agentd")).Run())
	if err != nil {
		t.Fatal(err)
	}

	remove := exec.Command("sh", "-c", RemoveSignersScript, "sh", "--number=1", fingerprint)
	remove.Env = append(os.Environ(), "data="+data)
	out, _ := remove.CombinedOutput()

	left, err := durable.ReadPrivate(file, signerfile.MaxSize)
	if remove.ProcessState.ExitCode() != 5 || err != nil || string(left) != string(signerfile.Format(keys[1:])) {
		t.Errorf("%v: %s; the file has %q, %v", remove.ProcessState, out, left, err)
	}
}
