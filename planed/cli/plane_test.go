//go:build integration

package cli_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

var bin string

func TestMain(m *testing.M) {
	os.Exit(programs.Main(m, &bin, func(dir string) error { return programs.Build(dir, nil, "planed") }))
}

// binary is the path of the tested program.
func binary() string { return filepath.Join(bin, "planed") }

// plane is a real planed with its own data directory.
type plane struct {
	t      *testing.T
	dir    string
	url    string
	pin    string
	roots  string
	invite string
	flags  []string
	// program, if set, is started in place of planed.
	program string

	cmd    *exec.Cmd
	log    *programs.Output
	exited chan struct{}
}

// freePort returns a TCP port of the loopback interface that nobody uses.
func freePort(t *testing.T) string {
	t.Helper()
	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	_, p, _ := net.SplitHostPort(addr)
	return p
}

// planed runs a command of planed and returns its output and exit code.
func planed(t *testing.T, args ...string) (stdout, stderr string, exit int) {
	t.Helper()
	var out, errOut bytes.Buffer
	cmd := exec.Command(binary(), args...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err := cmd.Run()
	if _, ok := err.(*exec.ExitError); err != nil && !ok {
		t.Fatalf("running planed: got %v, want an exit status", err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

// mustPlaned runs planed and stops the test unless it succeeds.
func mustPlaned(t *testing.T, args ...string) {
	t.Helper()
	if out, errOut, exit := planed(t, args...); exit != 0 {
		t.Fatalf("planed %s: exit %d, want 0\nstdout: %s\nstderr: %s", strings.Join(args, " "), exit, out, errOut)
	}
}

func initPlane(t *testing.T, dir string, flags ...string) *plane {
	t.Helper()
	p := &plane{t: t, dir: dir, url: "https://localhost:" + freePort(t), flags: flags, log: &programs.Output{}}
	out, errOut, exit := planed(t, "init", "--data", p.dir, "--url", p.url, "--owner", "dana", "--json")
	if exit != 0 {
		t.Fatalf("planed init: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	var doc wire.PlaneInitResult
	if err := json.Unmarshal([]byte(out), &doc); err != nil {
		t.Fatal(err)
	}

	p.pin = doc.CAPin
	b, err := os.ReadFile(doc.InviteFile)
	if err != nil {
		t.Fatal(err)
	}

	p.invite = string(b)
	return p
}

func newPlane(t *testing.T, flags ...string) *plane {
	t.Helper()
	p := initPlane(t, filepath.Join(t.TempDir(), "data"), flags...)
	p.start()
	var err error
	if p.roots, err = planeclient.FetchPinnedRoot(t.Context(), p.url, p.pin); err != nil {
		t.Fatal(err)
	}
	return p
}

// start starts the plane and waits until it has opened all of its listeners.
func (p *plane) start() {
	p.t.Helper()
	const serving = " serving: url=" // logged when every listener is open
	before := strings.Count(p.log.String(), serving)
	args := append([]string{"serve", "--data", p.dir, "--listen", "127.0.0.1" + p.url[strings.LastIndex(p.url, ":"):]}, p.flags...)
	p.cmd = exec.Command(cmp.Or(p.program, binary()), args...)
	p.cmd.Stderr, p.cmd.Stdout = p.log, p.log
	if err := p.cmd.Start(); err != nil {
		p.t.Fatal(err)
	}

	exited := make(chan struct{})
	p.exited = exited
	cmd := p.cmd
	go func() { cmd.Wait(); close(exited) }()
	p.t.Cleanup(func() {
		cmd.Process.Kill()
		<-exited
	})

	p.until("the plane serves", func() bool {
		select {
		case <-exited:
			p.t.Fatalf("planed ended: %s", p.log)
		default:
		}
		return strings.Count(p.log.String(), serving) > before
	})
}

// until polls f until it returns true. Use it to wait for another process. Only a failing test reaches the time
// limit.
func (p *plane) until(what string, f func() bool) {
	p.t.Helper()
	if !programs.Await(2*time.Minute, f) {
		p.t.Fatalf("waited in vain until %s; log:\n%s", what, p.log)
	}
}

func (p *plane) kill() {
	p.cmd.Process.Kill()
	<-p.exited
}

// term stops the plane with SIGTERM and returns its exit code.
func (p *plane) term() int {
	p.t.Helper()
	p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(2 * time.Minute):
		p.t.Fatal("planed did not end after SIGTERM")
	}
	return p.cmd.ProcessState.ExitCode()
}

func (p *plane) client(token secret.Text) *planeclient.Client {
	p.t.Helper()
	c, err := planeclient.New(planeclient.Options{URL: p.url, RootsPEM: p.roots, Token: token})
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(c.Close)
	return c
}

func newKey(t *testing.T) ssh.Signer {
	t.Helper()
	_, priv, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	s, err := ssh.NewSignerFromKey(priv)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// signed returns a login request that is signed with the key.
func signed(t *testing.T, key ssh.Signer, nonce, url string) wire.LoginRequest {
	t.Helper()
	sig, err := sshsig.Sign(bytes.NewReader(wire.LoginTextToSign(nonce, url)), key, sshsig.HashSHA512, wire.NamespaceLogin)
	if err != nil {
		t.Fatal(err)
	}
	return wire.LoginRequest{Nonce: nonce, PlaneURL: url, PublicKey: string(ssh.MarshalAuthorizedKey(key.PublicKey())), Signature: string(sshsig.Armor(sig))}
}

// login opens a session and returns its client.
func (p *plane) login(key ssh.Signer, invite string) (*planeclient.Client, error) {
	p.t.Helper()
	c := p.client(secret.Text{})
	ch, err := c.Challenge(p.t.Context())
	if err != nil {
		return nil, err
	}

	req := signed(p.t, key, ch.Nonce, c.URL())
	req.InvitationSecret = invite
	a, err := c.Login(p.t.Context(), req)
	if err != nil {
		return nil, err
	}

	return p.client(secret.FromString(a.SessionToken)), nil
}

func (p *plane) owner() *planeclient.Client {
	p.t.Helper()
	c, err := p.login(newKey(p.t), p.invite)
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

// box simulates a machine that sends requests to the plane.
type box struct {
	receipt      string // set it to wire.NoReceipt to make the machine a witness
	p            *plane
	id           string
	secret       secret.Text
	installation secret.Text
	instance     string
	seq          uint64
	mark         string // the mark in the last answer
	http         *http.Client
}

func (p *plane) machineHTTP() *http.Client {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(p.roots))
	tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}
	p.t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: 20 * time.Second}
}

func (p *plane) newBox() *box {
	return &box{p: p, secret: secret.New("fm_"), installation: secret.New(""), instance: "i1", http: p.machineHTTP()}
}

func (b *box) admit(c *planeclient.Client, name string) wire.AdmitAnswer {
	b.p.t.Helper()
	a, err := c.Admit(b.p.t.Context(), wire.AdmitRequest{
		InstallationDigest: b.installation.Digest().Hex(), CredentialDigest: b.secret.Digest().Hex(), MachineName: name,
	})
	if err != nil {
		b.p.t.Fatal(err)
	}
	b.id = a.Machine
	return a
}

// post sends a request of the machine and returns status and body.
func (b *box) post(path string, s secret.Text, body string) (int, []byte, error) {
	req, err := http.NewRequestWithContext(context.Background(), "POST", b.p.url+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}

	req.Header.Set("Authorization", "Bearer "+b.id+"."+s.Reveal())
	b.seq++
	req.Header.Set(wire.HeaderCheckIn, wire.CheckInHeader{AgentRunID: b.instance, Seq: b.seq, LastMark: b.mark, MachineTime: time.Now()}.String())
	if b.receipt != "" {
		req.Header.Set(wire.HeaderReceipt, b.receipt)
	}

	resp, err := b.http.Do(req)
	if err != nil {
		return 0, nil, err
	}

	b.receipt = cmp.Or(resp.Header.Get(wire.HeaderReceipt), b.receipt)
	defer resp.Body.Close()

	out, err := io.ReadAll(resp.Body)
	return resp.StatusCode, out, err
}

const dialIfRunning = `{"name":"box","level":2,"version":"1.0.0","os":"linux","arch":"amd64","lifecycle":{"state":"running","reason":null},"readiness":{"blockers":[]}}`

// checkIn sends a check-in and decodes the answer.
func (b *box) checkIn(body string) (int, wire.CheckAnswer, wire.Error) {
	b.p.t.Helper()
	status, out, err := b.post(wire.PathCheckIn, b.secret, body)
	if err != nil {
		b.p.t.Fatal(err)
	}

	var a wire.CheckAnswer
	var e wire.Error
	if status == http.StatusOK {
		err = json.Unmarshal(out, &a)
		b.mark = a.EchoMark
	} else {
		err = json.Unmarshal(out, &e)
	}
	if err != nil {
		b.p.t.Fatalf("unexpected error: %s, output %s", err, out)
	}

	return status, a, e
}

func (b *box) mustCheckIn(body string) wire.CheckAnswer {
	b.p.t.Helper()
	status, a, e := b.checkIn(body)
	if status != http.StatusOK {
		b.p.t.Fatalf("checkIn: %d %+v", status, e)
	}
	return a
}
