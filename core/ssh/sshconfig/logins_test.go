//go:build integration

package sshconfig_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/transports/direct"
	"fleet.example/fleet/transports/proxycommand"
	"fleet.example/fleet/transports/proxyjump"
)

// setUpFunctions are the shell functions in which the rows describe a login. The user's key is "id".
const setUpFunctions = `
cfg() { printf '%s\n' "$@" >>config; }
file() { for f; do cfg "IdentityFile $PWD/$f"; done; }
gen() { ssh-keygen -q -t ed25519 -N '' -f "$1"; }
authorize() { cat id.pub >"$SHARED/authorized"; }
sign() { ssh-keygen -q -s "$SHARED/ca" -I badge -n "${2:-$WHO}" -V "${3:--5m:+8h}" "$1.pub"; }
agent() { ssh-add -q "$@"; for f; do rm -f "$f" "$f-cert.pub"; done; }
ssh-add -qD
: >"$SHARED/authorized"
cp "$SHARED/$TYPE" id; cp "$SHARED/$TYPE.pub" id.pub
`

// loginLab has a target and a bastion that accept the same keys and certificates, and four attempts.
type loginLab struct {
	shared       string
	web, bastion *loopback.Server
}

func newLoginLab(t *testing.T) *loginLab {
	l := &loginLab{shared: shortDir(t)}
	config := fmt.Sprintf("TrustedUserCAKeys %[1]s/ca.pub\nAuthorizedKeysFile %[1]s/authorized\nBanner %[1]s/banner\nMaxAuthTries 4\n", l.shared)
	l.web, l.bastion = startSSHD(t, config), startSSHD(t, config)
	l.must(t, l.shared, `
ssh-keygen -q -t ed25519 -N '' -f ca
ssh-keygen -q -t ed25519 -N '' -f ed25519
ssh-keygen -q -t ecdsa -N '' -f ecdsa
ssh-keygen -q -t rsa -b 2048 -N '' -f rsa
printf 'Visit \033[2J the help desk\n' >banner
echo '`+l.web.KnownHosts()+"\n"+l.bastion.KnownHosts()+`' >known`)

	agent := exec.CommandContext(t.Context(), "ssh-agent", "-D", "-a", l.shared+"/agent")
	ready, err := agent.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := agent.Start(); err != nil {
		t.Skipf("no ssh-agent: %v", err)
	}
	t.Cleanup(func() { agent.Wait() })
	ready.Read(make([]byte, 1))
	return l
}

func startSSHD(t *testing.T, config string) *loopback.Server {
	s, err := loopback.Start(t.Context(), loopback.Options{SSHDConfig: config})
	if err != nil {
		t.Skipf("no ssh server on loopback: %v", err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// shortDir returns a directory whose path is short enough for sockets.
func shortDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/tmp", "fl")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (l *loginLab) command(t *testing.T, dir, script string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.shared,
		"SHARED=" + l.shared, "SSH_AUTH_SOCK=" + l.shared + "/agent", "WHO=" + l.web.User()}
	return cmd
}

func (l *loginLab) must(t *testing.T, dir, script string) {
	t.Helper()
	if out, err := l.command(t, dir, script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// setUp returns a directory with the user's keys and the file "config".
func (l *loginLab) setUp(t *testing.T, keyType, route, script string) string {
	dir := t.TempDir()
	config := fmt.Sprintf("Host web\nPort %d\n%s\nHost bastion\nPort %d\nHost *\nHostName 127.0.0.1\nUser %s\n"+
		"UserKnownHostsFile %s/known\nUpdateHostKeys no\nKexAlgorithms curve25519-sha256\nBatchMode yes\n",
		l.web.Port(), route, l.bastion.Port(), l.web.User(), l.shared)
	if err := os.WriteFile(filepath.Join(dir, "config"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	l.must(t, dir, "TYPE="+keyType+setUpFunctions+script+"\ngrep -q IdentityFile config || cfg 'IdentityFile none'")
	return dir
}

// compare logs in with ssh and with fleet, and returns fleet's output and hint.
func (l *loginLab) compare(t *testing.T, dir string, wantLogin bool) string {
	t.Helper()
	if out, err := l.command(t, dir, "ssh -F config web true").CombinedOutput(); (err == nil) != wantLogin {
		t.Fatalf("ssh: got %v, want login = %v\n%s", err, wantLogin, out)
	}

	var output programs.Output
	err := l.logIn(t, dir, &output)
	if (err == nil) != wantLogin {
		t.Fatalf("fleet: got %v, want login = %v as with ssh\n%s", err, wantLogin, &output)
	}
	if err != nil {
		return output.String() + fault.Of(err).Hint
	}
	return output.String()
}

func (l *loginLab) logIn(t *testing.T, dir string, output io.Writer) error {
	t.Chdir(dir)
	t.Setenv("SSH_AUTH_SOCK", l.shared+"/agent")
	connector := ssh.Connector{
		Resolver:             sshconfig.Resolver{Getenv: os.Getenv},
		Pins:                 hostkey.OpenStore(t.TempDir()),
		Notef:                t.Logf,
		ProxyAndBannerOutput: printable.NewWriter(output),
		StartTransport: func(_ context.Context, name string, host sdk.TransportHost) (ssh.Transport, error) {
			all := map[string]sdk.Transport{
				"direct": direct.Transport{}, "proxyjump": &proxyjump.Transport{}, "proxycommand": &proxycommand.Transport{},
			}
			return inProcess{all[name], host, l.shared}, nil
		},
	}

	conn, err := connector.Connect(t.Context(), "web", sshconfig.Flags{ConfigFile: "config"}, &ssh.HostKeyOptions{TrustSource: hostkey.ByKnownHosts})
	if err == nil {
		conn.Close()
	}
	return err
}

// inProcess runs a transport without a plugin.
type inProcess struct {
	transport sdk.Transport
	host      sdk.TransportHost
	dir       string
}

func (p inProcess) Dial(ctx context.Context, target sdk.Target) (net.Conn, bool, error) {
	conn, err := p.transport.Dial(ctx, p.host, target)
	return conn, false, err
}

func (p inProcess) SocketDir() string { return p.dir }

func (p inProcess) Close() error {
	if closer, ok := p.transport.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

func TestLoginsAsSSH(t *testing.T) {
	l := newLoginLab(t)
	all, one := []string{"ed25519", "ecdsa", "rsa"}, []string{"ed25519"}
	sources := []struct {
		name  string
		types []string
		setUp string
	}{
		{"key file", all, `authorize; file id`},
		{"key in agent", all, `authorize; agent id`},
		{"certificate beside key", all, `sign id; file id`},
		{"certificate in agent", all, `sign id; agent id`},
		{"certificate as IdentityFile", all, `sign id; mv id-cert.pub signed.pub; file signed.pub id`},
		{"CertificateFile", one, `sign id; mv id-cert.pub c.pub; agent id; cfg "CertificateFile $PWD/c.pub"`},
		{"certificate before many keys", one, `sign id; for k in a b c d; do gen $k; done; agent id a b c d`},
		{"key after files and foreign certificate", one, `authorize; gen a; gen b; gen c; sign c other; file a b; agent c id`},
	}
	routes := []struct{ name, option string }{
		{"direct", ""},
		{"ProxyJump", "ProxyJump bastion"},
		{"ProxyCommand", "ProxyCommand ssh -q -F config -W %h:%p bastion"},
	}

	for _, source := range sources {
		for _, keyType := range source.types {
			for _, route := range routes {
				t.Run(source.name+"/"+keyType+"/"+route.name, func(t *testing.T) {
					l.compare(t, l.setUp(t, keyType, route.option, source.setUp), true)
				})
			}
		}
	}

	t.Run("key before foreign certificate files at the bastion", func(t *testing.T) {
		const setUp = `authorize; file id; cfg 'Host bastion'; for k in a b c d; do gen $k; sign $k other; file $k; done`
		l.compare(t, l.setUp(t, "ed25519", "ProxyJump bastion", setUp), true)
	})
}

func TestExpiredCertificatesAreOfferedLast(t *testing.T) {
	l := newLoginLab(t)
	const setUp = `authorize; for n in $(seq 13); do gen k$n; sign k$n "" 20200101:20200102; agent k$n; ssh-add -qdk k$n.pub; done; agent id`
	for _, route := range []string{"", "ProxyJump bastion"} {
		if err := l.logIn(t, l.setUp(t, "ed25519", route, setUp), io.Discard); err != nil {
			t.Errorf("route %q: got %v, want a login", route, err)
		}
	}
}

func TestRefusedLoginIsExplained(t *testing.T) {
	l := newLoginLab(t)
	for _, tt := range []struct{ name, route, setUp, want string }{
		{"expired in agent", "", `sign id "" 20200101:20200102; agent id`, `certificate "badge" expired at 2020-01-02`},
		{"expired at bastion", "ProxyJump bastion", `sign id "" 20200101:20200102; file id`, "expired at 2020-01-02"},
		{"certificate without key", "", `sign id; file id-cert.pub; rm id`, "has no usable private key"},
		{"encrypted PKCS8", "", `authorize; ssh-keygen -qp -m PKCS8 -N secret -f id; file id`, "ssh-add /"},
		{"security key", "", `{ head -1 id; printf 'openssh-key-v1\0sk-ssh-ed25519@openssh.com' | base64; tail -1 id; } >sk; chmod 600 sk; file sk`, "ssh-add /"},
		{"token", "", `cfg "PKCS11Provider /no/token.so"`, "ssh-add -s /no/token.so"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := l.compare(t, l.setUp(t, "ecdsa", tt.route, tt.setUp), false)
			if !strings.Contains(got, tt.want) || !strings.Contains(got, "the help desk") || strings.Contains(got, "\x1b") {
				t.Errorf("got %q, want %q and the escaped banner", got, tt.want)
			}
		})
	}
}
