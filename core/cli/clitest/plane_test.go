//go:build integration

package clitest

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

// plane is a running planed with its own data directory, and a person's login session. Its
// methods return errors, because some scripts expect them.
type plane struct {
	stopDepot    func() // see cmdDepot
	restartDepot func()

	pin                   string
	dir, url, addr, roots string

	flags    []string // more flags for planed serve
	token    secret.Text
	cmd      *exec.Cmd
	exited   chan struct{}
	log      *bytes.Buffer
	machines map[string]*machine
}

// machine is a machine as the plane sees it.
type machine struct {
	id     string
	secret secret.Text
	seq    uint64
	// claimed is the order that the machine has reported as running.
	claimed wire.OrderOffer
	kiosk   *kiosk // nil unless it reads orders
}

// steady and quick are check-in intervals. With steady, machines stay present during a script. With
// quick, they are absent after 6 s.
const steady, quick = "10m", "500ms"

// newPlane creates and starts a plane with the check-in interval `steady`.
func newPlane(ctx context.Context, dir string) (*plane, error) {
	addr, err := port.Reserve()
	if err != nil {
		return nil, err
	}

	p := &plane{dir: dir, addr: addr, url: "https://localhost" + addr[strings.LastIndex(addr, ":"):], machines: map[string]*machine{}}
	out, err := exec.CommandContext(ctx, bin("planed"), "init", "--data", dir, "--url", p.url, "--owner", "dana", "--json").Output()
	if err != nil {
		return nil, fmt.Errorf("planed init: %w", err)
	}

	var doc wire.PlaneInitResult
	if err := json.Unmarshal(out, &doc); err != nil {
		return nil, err
	}

	if err := p.start(ctx, steady); err != nil {
		return nil, err
	}

	p.pin = doc.CAPin
	if p.roots, err = planeclient.FetchPinnedRoot(ctx, p.url, doc.CAPin); err != nil {
		return nil, err
	}

	invite, err := os.ReadFile(doc.InviteFile)
	if err != nil {
		return nil, err
	}

	return p, p.login(ctx, string(invite))
}

func (p *plane) start(ctx context.Context, interval string) error {
	// Make the plane forget its previous, longer check-in interval. Otherwise, it would still count silent machines as
	// present (R9).
	if interval == quick {
		os.Remove(p.dir + "/pace.json")
	}

	p.log = &bytes.Buffer{}
	p.cmd = exec.Command(bin("planed"), "serve", "--data", p.dir, "--listen", p.addr, "--test-floor", "500ms", "--check-interval", interval)
	p.cmd.Args = append(p.cmd.Args, p.flags...)
	p.cmd.Stderr = p.log
	if err := p.cmd.Start(); err != nil {
		return err
	}

	p.exited = make(chan struct{})
	go func() { p.cmd.Wait(); close(p.exited) }() // stop() waits for this goroutine
	for {
		c, err := net.DialTimeout("tcp", p.addr, time.Second)
		if err == nil {
			return c.Close()
		}
		select {
		case <-p.exited:
			return fmt.Errorf("planed ended: %s", p.log)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func (p *plane) stop() {
	p.cmd.Process.Signal(os.Interrupt)
	select {
	case <-p.exited:
	case <-time.After(20 * time.Second):
		p.cmd.Process.Kill()
		<-p.exited
	}
}

func (p *plane) client() (*planeclient.Client, error) {
	return planeclient.New(planeclient.Options{URL: p.url, RootsPEM: p.roots, Token: p.token})
}

// join invites a person and logs them in.
func (p *plane) join(ctx context.Context, name, role string) (secret.Text, error) {
	c, err := p.client()
	if err != nil {
		return secret.Text{}, err
	}
	defer c.Close()

	inv, err := c.Invite(ctx, wire.PersonRequest{Name: name, Role: role})
	if err != nil {
		return secret.Text{}, err
	}

	other := *p
	err = other.login(ctx, inv.InvitationSecret)
	return other.token, err
}

// login logs in as dana, with a new key and the invitation.
func (p *plane) login(ctx context.Context, invite string) error {
	_, priv, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}

	key, err := ssh.NewSignerFromKey(priv)
	if err != nil {
		return err
	}

	c, err := p.client()
	if err != nil {
		return err
	}
	defer c.Close()

	ch, err := c.Challenge(ctx)
	if err != nil {
		return err
	}

	sig, err := sshsig.Sign(bytes.NewReader(wire.LoginTextToSign(ch.Nonce, c.URL())), key, sshsig.HashSHA512, wire.NamespaceLogin)
	if err != nil {
		return err
	}

	a, err := c.Login(ctx, wire.LoginRequest{Nonce: ch.Nonce, PlaneURL: c.URL(), PublicKey: string(ssh.MarshalAuthorizedKey(key.PublicKey())),
		Signature: string(sshsig.Armor(sig)), InvitationSecret: invite})
	p.token = secret.FromString(a.SessionToken)
	return err
}

// save stores the login session for fleet.
func (p *plane) save(ctx context.Context, getenv func(string) string) error {
	_, err := localstate.DirsOf(getenv).SaveLogin(ctx, p.url, p.roots, "SHA256:test", wire.LoginAnswer{
		SessionToken: p.token.Reveal(), Person: "dana", Role: wire.RoleOwner, ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}})
	return err
}

func (p *plane) admit(ctx context.Context, name string, labels map[string]string) (string, error) {
	c, err := p.client()
	if err != nil {
		return "", err
	}
	defer c.Close()

	m := &machine{secret: secret.New("fm_")}
	a, err := c.Admit(ctx, wire.AdmitRequest{
		InstallationDigest: secret.New("").Digest().Hex(),
		CredentialDigest:   m.secret.Digest().Hex(),
		MachineName:        name,
		Labels:             labels,
	})

	m.id = a.Machine
	p.machines[name] = m
	return m.id, err
}

// link records an SSH destination for the machine, as an install does.
func (p *plane) link(ctx context.Context, getenv func(string) string, name, host string) error {
	st, err := localstate.DirsOf(getenv).OpenPlane(p.url)
	if err != nil {
		return err
	}
	return st.Links().Save(ctx, localstate.Link{MachineID: p.machines[name].id, MachineName: name, Host: host, Account: "ops", Scope: "user", ServiceManager: "systemd",
		LastResult: "ok", LastResultAt: wire.TimeTextOf(time.Now())})
}

// checkIn sends one check-in with the given body for the machine.
func (p *plane) checkIn(ctx context.Context, name, body string) error {
	_, err := p.ask(ctx, name, wire.PathCheckIn, body)
	return err
}

// ask sends a request with the credential of the machine, and returns the body of the answer.
func (p *plane) ask(ctx context.Context, name, path, body string) ([]byte, error) {
	m := p.machines[name]
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(p.roots))

	tr := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}
	defer tr.CloseIdleConnections()

	req, err := http.NewRequestWithContext(ctx, "POST", p.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}

	m.seq++
	req.Header.Set("Authorization", "Bearer "+m.id+"."+m.secret.Reveal())
	req.Header.Set(wire.HeaderCheckIn, wire.CheckInHeader{AgentRunID: "i1", Seq: m.seq, MachineTime: time.Now()}.String())

	resp, err := (&http.Client{Transport: tr, Timeout: 20 * time.Second}).Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	out, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %d %s %w", path, resp.StatusCode, out, err)
	}

	return out, nil
}

func bin(name string) string { return filepath.Join(binaries, name) }
