// Package swarm runs many machines in one process against planed over TLS. Each machine uses
// the agent's code for its credential: the check-in loop, the client and the credential files, on
// a disk in memory. The machines can share connections, which saves the handshakes. Connections
// with a client certificate are never shared.
package swarm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
)

const person = "dana"

// Plane is a planed with admitted machines and a logged-in person.
type Plane struct {
	URL     string
	MTLS    string // URL for mutual TLS
	Roots   string
	Metrics string // address of the metrics
	Dir     string
	Env     []string // environment of planed; nil means that of this process

	Addr, MTLSAddr string        // addresses of the listeners
	Invitations    []secret.Text // see Invite

	binary   string
	flags    []string
	session  secret.Text
	machines []wire.Credential

	cmd  *exec.Cmd
	done chan struct{}
	log  bytes.Buffer // written while planed runs, read after it has ended
}

// Prepare creates a plane in dir and admits n machines. It does not start the plane.
func Prepare(ctx context.Context, binary, dir string, n int, flags ...string) (*Plane, error) {
	p := &Plane{Dir: dir, binary: binary, session: secret.New("fs_"), flags: flags}
	if err := p.reserve(); err != nil {
		return nil, err
	}

	p.URL, p.MTLS = "https://"+p.Addr, "https://"+p.MTLSAddr
	if out, err := exec.CommandContext(ctx, binary, "init", "--data", dir, "--url", p.URL, "--owner", person).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("planed init: %s", out)
	}

	root, err := os.ReadFile(filepath.Join(dir, datadir.FileRootCert))
	if err != nil {
		return nil, err
	}

	p.Roots = string(root)
	st, err := bolt.Open(filepath.Join(dir, datadir.FileStore), bolt.Options{Offline: true})
	if err != nil {
		return nil, err
	}

	return p, errors.Join(p.fill(ctx, st, n), st.Close())
}

// p.fill logs the person in and admits the machines. It admits many at the same time, so that
// the store needs few commits.
func (p *Plane) fill(ctx context.Context, st store.Store, n int) error {
	now := time.Now()
	invitation := secret.New("fi_")
	if err := st.Invite(ctx, store.Invitation{
		InvitedBy:     "local:swarm",
		Digest:        invitation.Digest(),
		InvitedPerson: person,
		Role:          wire.RoleOwner,
		At:            now,
		ExpiresAt:     now.Add(time.Hour),
	}); err != nil {
		return err
	}

	if _, err := st.Login(ctx, store.Login{
		Fingerprint:      "SHA256:swarm",
		Key:              "swarm",
		Invitation:       invitation.Digest(),
		NewSessionDigest: p.session.Digest(),
		At:               now,
		ExpiresAt:        now.Add(12 * time.Hour),
	}); err != nil {
		return err
	}

	p.machines = make([]wire.Credential, n)
	next := make(chan int)
	go func() {
		defer close(next)
		for i := range n {
			next <- i
		}
	}()

	var wg sync.WaitGroup
	errs := make([]error, min(n, 256))
	for w := range errs {
		wg.Go(func() {
			for i := range next {
				s := secret.New("fm_")
				a, err := st.Admit(ctx, machine.Admission{By: machine.Requester{AuditActor: "person:" + person, Person: person, HasOwnerRole: true},
					Installation: secret.New("").Digest(), CredentialDigest: s.Digest(), Name: fmt.Sprintf("box-%d", i)}, now)
				if err != nil {
					errs[w] = err
					continue
				}
				p.machines[i] = wire.Credential{Schema: wire.SchemaCredential, MachineID: a.Row.ID, Generation: 1, Secret: s.Reveal(),
					Plane: wire.PlaneEndpoint{URL: p.URL, RootsPEM: p.Roots}}
			}
		})
	}

	wg.Wait()
	return errors.Join(errs...)
}

// Invite adds invitations for n new people to p.Invitations. The plane must not run.
func (p *Plane) Invite(ctx context.Context, n int) error {
	st, err := bolt.Open(filepath.Join(p.Dir, datadir.FileStore), bolt.Options{Offline: true})
	if err != nil {
		return err
	}

	for i := 0; i < n && err == nil; i++ {
		now, invitation := time.Now(), secret.New("fi_")
		p.Invitations = append(p.Invitations, invitation)
		err = st.Invite(ctx, store.Invitation{
			InvitedBy:     "local:swarm",
			Digest:        invitation.Digest(),
			InvitedPerson: fmt.Sprintf("guest-%d", i),
			Role:          wire.RoleMember,
			At:            now,
			ExpiresAt:     now.Add(12 * time.Hour),
		})
	}

	return errors.Join(err, st.Close())
}

// Credentials returns the first credential of each machine.
func (p *Plane) Credentials() []wire.Credential { return p.machines }

// Start starts the plane and waits until it listens.
func (p *Plane) Start(ctx context.Context) error {
	p.log.Reset()
	p.cmd = exec.Command(p.binary,
		append([]string{"serve", "--data", p.Dir, "--listen", p.Addr, "--mtls-listen", p.MTLSAddr, "--metrics-listen", p.Metrics}, p.flags...)...)
	p.cmd.Env = p.Env
	p.cmd.Stderr, p.cmd.Stdout = &p.log, &p.log
	if err := p.cmd.Start(); err != nil {
		return err
	}

	done := make(chan struct{})
	p.done = done
	cmd := p.cmd
	go func() { // this goroutine ends when planed has ended; Kill waits for that
		cmd.Wait()
		close(done)
	}()

	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	for {
		c, err := (&net.Dialer{}).DialContext(ctx, "tcp", p.Addr)
		if err == nil {
			return c.Close()
		}
		select {
		case <-done:
			return fmt.Errorf("planed ended: %s", p.log.String())
		case <-ctx.Done():
			return errors.Join(err, p.Kill())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Kill kills the plane and waits for its end.
func (p *Plane) Kill() error {
	if p.cmd == nil {
		return nil
	}
	err := p.cmd.Process.Kill()
	<-p.done
	p.cmd = nil
	return err
}

// PID returns the process ID of the running plane.
func (p *Plane) PID() int { return p.cmd.Process.Pid }

// Client returns a client with the person's login session.
func (p *Plane) Client() (*planeclient.Client, error) {
	return planeclient.New(planeclient.Options{URL: p.URL, RootsPEM: p.Roots, Token: p.session})
}

// Login saves the person's login session where a fleet command looks for it. getenv returns the
// environment variables of that command.
func (p *Plane) Login(ctx context.Context, getenv func(string) string) error {
	_, err := localstate.DirsOf(getenv).SaveLogin(ctx, p.URL, p.Roots, "SHA256:swarm", wire.LoginAnswer{
		SessionToken: p.session.Reveal(), Person: person, Role: wire.RoleOwner, ExpiresAt: wire.Time{Time: time.Now().Add(12 * time.Hour)}})
	return err
}

// Build builds a program of this module in dir and returns its path.
func Build(ctx context.Context, dir, name string) (string, error) {
	path := filepath.Join(dir, name)
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", path, "fleet.example/fleet/cmd/"+name).CombinedOutput(); err != nil {
		return "", fmt.Errorf("cannot build %s: %s", name, out)
	}
	return path, nil
}
