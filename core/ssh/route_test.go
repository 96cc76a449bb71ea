package ssh_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab/loopback"
	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/transports/direct"
	"fleet.example/fleet/transports/proxycommand"
	"fleet.example/fleet/transports/proxyjump"
)

func sshServer(t *testing.T, config string) *loopback.Server {
	t.Helper()
	s, err := loopback.Start(t.Context(), loopback.Options{SSHDConfig: "LogLevel VERBOSE\n" + config})
	if err != nil {
		t.Skipf("no ssh server on loopback: %v", err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// here is a transport that runs in this process instead of in a plugin.
type here struct {
	sdk.Transport
	th  sdk.TransportHost
	dir string
}

func (h here) Dial(ctx context.Context, t sdk.Target) (net.Conn, bool, error) {
	conn, err := h.Transport.Dial(ctx, h.th, t)
	_, tcp := conn.(*net.TCPConn)
	return conn, tcp, err
}

func (h here) SocketDir() string { return h.dir }

func (h here) Close() error {
	if c, ok := h.Transport.(io.Closer); ok {
		return c.Close()
	}
	return nil
}

// world has the pins, the known_hosts file and the route of a person who connects through
// several servers.
type world struct {
	t     *testing.T
	dir   string // the directory for the ssh-agent sockets
	known string
	pins  *hostkey.Store
	route fleetssh.Route

	mu   sync.Mutex
	keys []string
	said strings.Builder
}

func newWorld(t *testing.T, servers ...*loopback.Server) *world {
	t.Helper()
	pins := hostkey.OpenStore(t.TempDir())
	dir, err := os.MkdirTemp("/tmp", "fr")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		left, err := os.ReadDir(dir)
		if err != nil || len(left) > 0 {
			t.Errorf("sockets are left: %v, %v", left, err)
		}
		os.RemoveAll(dir)
	})

	w := &world{t: t, dir: dir, pins: pins, known: filepath.Join(t.TempDir(), "known_hosts")}
	c := &sshconfig.Chain{}
	var before []string
	for i, s := range servers {
		conf := &sshconfig.Config{Alias: fmt.Sprintf("h%d", i+1), HostName: "127.0.0.1", Port: s.Port(), User: s.User(),
			IdentityFiles: []string{s.KeyPath()}, IdentityFileSet: true, UserKnownHostsFiles: []string{w.known}}
		c.TrustArgsByHop = append(c.TrustArgsByHop, append([]string{conf.Alias}, sshconfig.Flags{ProxyJump: strings.Join(before, ",")}.Args()...))
		before = append(before, conf.Alias)
		if i < len(servers)-1 {
			c.Jumps = append(c.Jumps, conf)
		} else {
			c.Target = conf
		}
	}

	w.route = fleetssh.Route{Chain: c, Pins: pins, Notef: t.Logf, ProxyOutput: &w.said,
		OnJumpHostKey: func(m hostkey.SeenKey, by string, err error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.keys = append(w.keys, fmt.Sprintf("%s %q %v", m.HopNames[0], by, err == nil))
		},
		StartTransport: func(_ context.Context, name string, th sdk.TransportHost) (fleetssh.Transport, error) {
			switch name {
			case "proxyjump":
				return here{&proxyjump.Transport{}, th, dir}, nil
			case "proxycommand":
				return here{&proxycommand.Transport{}, th, dir}, nil
			}
			return here{direct.Transport{}, th, dir}, nil
		}}

	return w
}

func (w *world) dial() (net.Conn, error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 30*time.Second)
	defer cancel()
	conn, err := w.route.Dial(ctx)
	if err == nil {
		w.t.Cleanup(func() { conn.Close() })
	}
	return conn, err
}

func (w *world) must() net.Conn {
	w.t.Helper()
	conn, err := w.dial()
	if err != nil {
		w.t.Fatal(err)
	}
	return conn
}

func (w *world) yes() {
	w.route.DecideJumpHostKey = func(context.Context, hostkey.SeenKey) (string, error) { return hostkey.ByPrompt, nil }
}

func key(t *testing.T, s *loopback.Server) ssh.PublicKey {
	t.Helper()
	k, _, _, _, err := ssh.ParseAuthorizedKey([]byte(s.HostKey()))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestNoLoginToUnconfirmedJumpHost(t *testing.T) { // R2
	first, second, target := sshServer(t, ""), sshServer(t, ""), sshServer(t, "")
	w := newWorld(t, first, second, target)
	hostKeyIDs := fleetssh.HostKeyIDs(w.route.Chain)
	if err := w.pins.Set(t.Context(), hostKeyIDs[0], key(t, first), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}

	_, err := w.dial()
	f := fault.Of(err)
	if f == nil || f.ExitStatus != fault.HostKey || f.Code != "host_key_unknown" || !strings.Contains(f.Msg, "jump host "+hostKeyIDs[1].String()) ||
		!strings.Contains(f.Hint, "fleet trust h2 -J h1 --fingerprint SHA256:") {
		t.Fatalf("%v", err)
	}
	if strings.Join(w.keys, "; ") != `h1 "" true; h2 "" false` {
		t.Errorf("host keys: got %v, want h1 confirmed and h2 unconfirmed", w.keys)
	}

	if log := second.Log(); strings.Contains(log, "publickey") || strings.Contains(log, "Connection from") && strings.Contains(log, "userauth-request") {
		t.Errorf("server log: got %q, want no login attempt", log)
	}
}

func TestJumpHostsArePinnedPerChain(t *testing.T) { // R2
	first, second, target := sshServer(t, ""), sshServer(t, ""), sshServer(t, "")
	w := newWorld(t, first, second, target)
	w.yes()

	banner := make([]byte, 8)
	if _, err := io.ReadFull(w.must(), banner); err != nil || string(banner) != "SSH-2.0-" {
		t.Fatalf(`io.ReadFull: got banner %q, error %v; want banner "SSH-2.0-" and no error`, banner, err)
	}

	entries, err := w.pins.List()
	if err != nil || len(entries) != 2 {
		t.Fatalf("List: got entries %+v, error %v; want 2 entries and no error", entries, err)
	}

	h1 := w.route.Chain.Jumps[0].KnownHostsName()
	chains := map[string]string{}
	for _, e := range entries {
		chains[e.Name] = e.JumpChain
	}

	if chains[h1] != "" || chains[w.route.Chain.Jumps[1].KnownHostsName()] != h1 {
		t.Errorf("chains: got %v, want none for the first jump host, and the first for the second", chains)
	}

	w.route.DecideJumpHostKey = func(_ context.Context, m hostkey.SeenKey) (string, error) {
		t.Errorf("fleet asked again about the pinned key of %s", m.HostKeyID)
		return "", nil
	}
	w.must()
}

func TestUnpinnedDialPinsNothing(t *testing.T) {
	w := newWorld(t, sshServer(t, ""), sshServer(t, ""))
	w.yes()
	w.route.SkipPinning = true
	w.must()
	if entries, err := w.pins.List(); err != nil || len(entries) != 0 {
		t.Errorf("List: got entries %+v, error %v; want no entries and no error", entries, err)
	}
}

func TestChangedJumpHostKeyStopsDial(t *testing.T) { // R2
	first, target := sshServer(t, ""), sshServer(t, "")
	w := newWorld(t, first, target)
	w.yes()
	if err := w.pins.Set(t.Context(), fleetssh.HostKeyIDs(w.route.Chain)[0], key(t, target), hostkey.ByPrompt); err != nil {
		t.Fatal(err)
	}

	_, err := w.dial()
	f := fault.Of(err)
	if f == nil || f.ExitStatus != fault.HostKey || f.Code != "host_key_changed" || !strings.Contains(f.Msg, "jump host ") ||
		!strings.Contains(f.Msg, "host key changed: ") || !strings.Contains(f.Hint, "fleet trust h1 --fingerprint") {
		t.Errorf("%v", err)
	}
	if strings.Contains(first.Log(), "publickey") {
		t.Errorf(`got %q, want text without "publickey"`, first.Log())
	}
}

// TestOtherKeyTypeOnJumpHostIsAccepted connects twice to a server that has two host keys. Each time, only one of the
// keys is pinned, so fleet must ask the server for a key of that type.
func TestOtherKeyTypeOnJumpHostIsAccepted(t *testing.T) { // R2
	file := filepath.Join(t.TempDir(), "ecdsa")
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", file).CombinedOutput(); err != nil {
		t.Fatalf("ssh-keygen failed: %q", string(out))
	}

	b, err := os.ReadFile(file + ".pub")
	if err != nil {
		t.Fatal(err)
	}

	ecdsa, _, _, _, err := ssh.ParseAuthorizedKey(b)
	if err != nil {
		t.Fatal(err)
	}

	first := sshServer(t, "HostKey "+file)
	for _, pinned := range []ssh.PublicKey{ecdsa, key(t, first)} {
		w := newWorld(t, first, first)
		w.route.Chain.Target.User = "another" // the same server is jump host and target; another user avoids a loop
		if err := w.pins.Set(t.Context(), fleetssh.HostKeyIDs(w.route.Chain)[0], pinned, hostkey.ByPrompt); err != nil {
			t.Fatal(err)
		}
		w.must()
	}
}

func TestKnownHostsEvidenceForJumpHost(t *testing.T) { // R2
	dir := t.TempDir()
	ca, host := filepath.Join(dir, "ca"), filepath.Join(dir, "host")
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.Command("ssh-keygen", append([]string{"-q"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("ssh-keygen failed: %q", string(out))
		}
	}

	run("-t", "ed25519", "-N", "", "-f", ca)
	run("-t", "ed25519", "-N", "", "-f", host)
	run("-s", ca, "-I", "h", "-h", "-n", "127.0.0.1", "-V", "+1h", host+".pub")

	pub, err := os.ReadFile(ca + ".pub")
	if err != nil {
		t.Fatal(err)
	}

	first, target := sshServer(t, "HostKey "+host+"\nHostCertificate "+host+"-cert.pub"), sshServer(t, "")
	hostPort := fmt.Sprintf("[127.0.0.1]:%d", first.Port())
	for line, want := range map[string]string{
		"@cert-authority " + hostPort + " " + string(pub): hostkey.EvidenceAuthority,
		hostPort + " " + target.HostKey():                 hostkey.EvidenceDifferentKey,
	} {
		w := newWorld(t, first, target)
		if err := os.WriteFile(w.known, []byte(line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		got := ""
		w.route.DecideJumpHostKey = func(_ context.Context, m hostkey.SeenKey) (string, error) {
			if len(m.KnownHostsEvidence) == 1 {
				got = m.KnownHostsEvidence[0].Kind
			}
			return hostkey.ByCertAuthority, nil
		}

		w.must()
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}

	w := newWorld(t, first, target)
	w.yes()
	if err := os.WriteFile(w.known, []byte("@revoked * "+string(pub)+"\n@cert-authority * "+string(pub)), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := w.dial(); fault.Of(err) == nil || fault.Of(err).Code != "host_key_revoked" || !strings.Contains(err.Error(), "jump host ") {
		t.Errorf("dial: got %v, want host_key_revoked naming the jump host", err)
	}
}

func TestJumpHostErrorsNameHostAndHint(t *testing.T) { // R32
	encrypted := filepath.Join(t.TempDir(), "encrypted")
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "secret", "-f", encrypted).CombinedOutput(); err != nil {
		t.Fatalf("ssh-keygen failed: %q", string(out))
	}

	first, second := sshServer(t, ""), sshServer(t, "AllowTcpForwarding no")
	port := closedPort(t)
	for what, c := range map[string]struct {
		change      func(*sshconfig.Chain)
		words, hint string
		at          int
	}{
		"an encrypted key": {func(c *sshconfig.Chain) {
			c.Jumps[0].IdentityFiles = []string{encrypted}
		}, "cannot log in to %s: Permission denied (publickey)", "load this key into ssh-agent first", 0},
		"no server":            {func(c *sshconfig.Chain) { c.Jumps[0].Port = port }, "jump host %s: dial tcp", "", 0},
		"nothing gets through": {func(c *sshconfig.Chain) {}, "jump host %s: cannot forward the connection to 127.0.0.1:", "AllowTcpForwarding", 1},
		"algorithms": {func(c *sshconfig.Chain) {
			c.Jumps[1].Ciphers = []string{"rot13"}
		}, "cannot connect to %s: Ciphers is rot13", "fleet supports", 1},
		"passwords only": {func(c *sshconfig.Chain) {
			c.Jumps[0].PreferredAuthentications = []string{"password"}
		}, "cannot log in to %s: PreferredAuthentications is password", "", 0},
	} {
		w := newWorld(t, first, second, first)
		w.route.Chain.Target.User = "another"
		w.yes()
		c.change(w.route.Chain)
		_, err := w.dial()
		f := fault.Of(err)
		if f == nil || f.ExitStatus != fault.Unreachable ||
			!strings.Contains(f.Msg, fmt.Sprintf(c.words, w.route.Chain.Jumps[c.at])) || !strings.Contains(f.Hint, c.hint) {
			t.Errorf("%s: %v (%v)", what, err, f)
		}
	}
}

func TestLostJumpHostIsNamed(t *testing.T) { // R41
	first, second, target := sshServer(t, ""), sshServer(t, ""), sshServer(t, "")
	w := newWorld(t, first, second, target)
	w.yes()
	conn := w.must()
	second.Close()
	io.Copy(io.Discard, conn)
	err := conn.(interface{ Lost() error }).Lost()
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, "jump host "+w.route.Chain.Jumps[1].String()) {
		t.Errorf("Lost: got %v, want an unreachable fault that names the second jump host", err)
	}
}

// If a jump host hangs up because too many logins are in progress, fleet tries again. If the
// jump host keeps hanging up, the error names it.
func TestBusyJumpHostIsRetried(t *testing.T) {
	for at := range 2 {
		t.Run(fmt.Sprint(at+1), func(t *testing.T) {
			servers := []*loopback.Server{sshServer(t, ""), sshServer(t, ""), sshServer(t, "")}
			servers[at] = sshServer(t, "MaxStartups 1")
			w := newWorld(t, servers...)
			w.yes()
			w.must().Close() // the first connection pins the keys
			var again int
			held := hold(t, servers[at])

			w.route.Notef = func(format string, args ...any) {
				if strings.Contains(fmt.Sprintf(format, args...), "trying again") {
					again++
					held.Close()
				}
			}

			w.must().Close()
			if again == 0 {
				t.Error("fleet did not try the login again")
			}

			w.route.Notef = t.Logf
			defer hold(t, servers[at]).Close()

			_, err := w.dial()
			if f := fault.Of(err); f == nil || f.Code != "hung_up" || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Hint, "MaxStartups") ||
				!strings.Contains(f.Msg, "jump host "+w.route.Chain.Jumps[at].String()+": it hung up before it identified itself") {
				t.Errorf("%v (%v)", err, f)
			}
		})
	}
}

// hold occupies the server's only slot for a login in progress.
func hold(t *testing.T, s *loopback.Server) net.Conn {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		c, err := net.Dial("tcp", s.Addr())
		if err != nil {
			t.Fatal(err)
		}
		c.SetReadDeadline(time.Now().Add(10 * time.Second))
		// If the server does not identify itself, the previous login is still in progress, so try
		// again.
		if got := make([]byte, 4); read(c, got) && string(got) == "SSH-" {
			return c
		}
		c.Close()
	}

	t.Fatal("the server accepts no login")
	return nil
}

func read(c net.Conn, b []byte) bool {
	_, err := io.ReadFull(c, b)
	return err == nil
}

// The error includes the exit status and the last output of the proxy command. It does not matter when the command
// exits, or whether a read or a write fails as a result.
func TestProxyCommandEndIsReported(t *testing.T) {
	target := sshServer(t, "")
	for what, command := range map[string]string{
		"at once":                    "echo because >&2; exit 4",
		"after a line":               "echo SSH-2.0-x; echo because >&2; exit 4",
		"a while after its output":   "echo SSH-2.0-x; exec <&- >&-; sleep 1; echo because >&2; exit 4",
		"a while after, and at once": "exec <&- >&-; sleep 0.1; echo because >&2; exit 4",
		"when it was talked to":      "read line; echo because >&2; exit 4",
		"in the middle of a line":    "printf SSH-2; echo because >&2; exit 4",
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t, target)
			w.route.Chain.Target.ProxyCommand = "sh -c '" + command + "'"
			_, err := fleetssh.Dial(t.Context(), fleetssh.DialParams{Config: w.route.Chain.Target, Pins: w.pins, JumpChain: "ProxyCommand",
				Dial: func(ctx context.Context, _ *sshconfig.Config) (net.Conn, error) { return w.route.Dial(ctx) }})
			if f := fault.Of(err); f == nil || f.ExitStatus != fault.Unreachable || !strings.Contains(f.Msg, `ended: exit status 4; its last output was "because"`) {
				t.Errorf("Dial: got %v, want an unreachable fault with the command's exit status and last output", err)
			}
		})
	}
}

func TestJumpHostBehindProxyCommand(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip(err)
	}

	first, target := sshServer(t, ""), sshServer(t, "")
	w := newWorld(t, first, target)
	w.yes()
	w.route.Chain.Jumps[0].ProxyCommand = fmt.Sprintf(`bash -c 'echo hello >&2; exec 3<>/dev/tcp/127.0.0.1/%d; cat <&3 & exec cat >&3'`, first.Port())
	conn := w.must()

	b := make([]byte, 8)
	if _, err := io.ReadFull(conn, b); err != nil || string(b) != "SSH-2.0-" {
		t.Fatalf(`server greeting: got %q, error %v; want "SSH-2.0-"`, b, err)
	}

	conn.Close()
	if !strings.HasPrefix(w.said.String(), "hello\n") { // cat can print an error after this line when the connection closes
		t.Errorf("the person saw %q", w.said.String())
	}

	hostKeyIDs := fleetssh.HostKeyIDs(w.route.Chain)
	if hostKeyIDs[0].JumpChain != "ProxyCommand" || hostKeyIDs[1].JumpChain != "ProxyCommand,"+hostKeyIDs[0].Name {
		t.Errorf("HostKeyIDs: got %+v, want chains that start with ProxyCommand", hostKeyIDs)
	}
}

func TestCanceledDialLeavesNothing(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	w := newWorld(t, sshServer(t, ""), sshServer(t, ""))
	w.route.Chain.Jumps[0].Port = l.Addr().(*net.TCPAddr).Port // the kernel accepts connections, but nothing answers
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(50*time.Millisecond, cancel)
	if _, err := w.route.Dial(ctx); err == nil {
		t.Error("Dial succeeded, but nobody answers at the port")
	}
}

// lateTransport stands for a direct transport whose lookup is slow, and whose host is then silent.
type lateTransport struct{ lookup time.Duration }

func (l lateTransport) Dial(ctx context.Context, _ sdk.TransportHost, t sdk.Target) (net.Conn, error) {
	select {
	case <-time.After(l.lookup + t.ConnectTimeout):
		return nil, context.DeadlineExceeded
	case <-ctx.Done():
		return nil, errors.New("the lookup used up the time for connecting")
	}
}

func TestConnectTimeoutStartsAfterLookup(t *testing.T) {
	for configured, want := range map[time.Duration]string{0: "no connection within 20s", time.Second: "no connection within 1s"} {
		synctest.Test(t, func(t *testing.T) {
			route := fleetssh.Route{
				Chain: &sshconfig.Chain{Target: &sshconfig.Config{HostName: "box", Port: 22, ConnectTimeout: configured}},
				StartTransport: func(context.Context, string, sdk.TransportHost) (fleetssh.Transport, error) {
					return here{Transport: lateTransport{15 * time.Second}}, nil
				},
			}
			ctx, cancel := context.WithTimeout(t.Context(), route.DialTimeout())
			defer cancel()
			if _, err := route.Dial(ctx); fmt.Sprint(err) != want {
				t.Errorf("ConnectTimeout %v: got %v, want %q", configured, err, want)
			}
		})
	}
}
