package install

import (
	"context"
	"crypto/ed25519"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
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
	conn, err := ssh.Dial(t.Context(), ssh.Params{
		Config: &sshconfig.Config{Alias: "box", HostName: "127.0.0.1", Port: s.Port(), User: s.User(), IdentityFiles: []string{s.KeyPath()}, IdentityFileSet: true},
		Dial: func(ctx context.Context, c *sshconfig.Config) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(c.HostName, strconv.Itoa(c.Port)))
		},
		Pins: hostkey.OpenStore(t.TempDir())})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.Confirm(t.Context(), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}
	facts, err := conn.Facts(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	env := &Env{}
	inst := env.newInstallation(env.borrowSSH(conn, "box"), facts, place.User, place.Dirs{Data: t.TempDir()})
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
	op.env.PersonKey = own
	file := filepath.Join(op.inst.dirs.Data, place.SignersFile)
	long := strings.Repeat(other+"\n", 1000) // 80 KB
	ordersOnly := filepath.Join(op.inst.dirs.Data, place.OrderSignersFile)
	for _, x := range []struct {
		name, have string
		admits     bool
		want, note string
	}{
		{"first install", "", true, own + "\n", ""},
		{"machine without signers", "# none\n", false, own + "\n", ""},
		{"team", other + "\n" + own + " me\n", true, other + "\n" + own + " me\n", ""},
		{"large team", long + own + "\n", true, long + own + "\n", ""},
		{"new owner", other + "\n", true, own + "\n", "your key replaces the signers of the former owner (" + fingerprint + ")"},
		{"admitted machine of somebody else", other + "\n", false, other + "\n", "your key is not among the machine's signers (" + fingerprint + "); to replace the signers, install with --signers FILE"},
		{"damaged list", "ssh-ed25519 A", true, own + "\n", "your key replaces the signers of the former owner (line 1 is not a public key)"},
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
		op.secret = secret.Text{}
		if x.admits {
			op.secret = secret.New("fm_")
		}
		note, err := op.signers(t.Context())
		if got, _ := os.ReadFile(file); err != nil || note != x.note || string(got) != x.want {
			t.Errorf("%s: %v, note %q, signers %q", x.name, err, note, got)
		}
		if got, err := os.ReadFile(ordersOnly); err != nil || (string(got) == "\n") != (x.admits && x.want != x.have) {
			t.Errorf("%s: the list of keys for orders only is %q, %v", x.name, got, err)
		}
	}
}
