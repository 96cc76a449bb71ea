//go:build integration

package model

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	agent "fleet.example/fleet/agentd/plane"

	"fleet.example/fleet/agentd/checkin"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// outcome is what the network does with one request.
type outcome int

const (
	deliver      outcome = iota
	dropRequest          // the request is lost
	dropAnswer           // the response is lost
	delayRequest         // the request arrives after later ones
	duplicate            // the request arrives, and a copy of it arrives later
	hang                 // the response arrives after the client has given up
	numOutcomes
)

const maxLate = 6 // maximum number of delayed messages

// network connects the machines to the plane.
type network struct {
	mu          sync.Mutex
	plane       *plane
	outcomes    []outcome // how the next requests are treated; all later ones are delivered
	late        []message
	lastCheckIn map[string]message // the last answered check-in of each machine
	// refused counts the check-ins of each machine that the plane refused because of the gate
	// token, while the machine had no accepted token on its disk.
	refused map[string]int
	disks   map[string]*disk
	doors   map[string]bool // by host name; true if the host is unreachable
}

func (n *network) shutDoor(host string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.doors[host]
}

func (n *network) nextOutcome() outcome {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.outcomes) == 0 {
		return deliver
	}
	f := n.outcomes[0]
	n.outcomes = n.outcomes[1:]
	return f
}

func (n *network) hold(m message) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.late) < maxLate {
		n.late = append(n.late, m)
	}
}

// release returns a delayed message and removes it from the network.
func (n *network) release(i int) message {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.late[i]
	n.late = append(n.late[:i:i], n.late[i+1:]...)
	return m
}

// n.overhear stores the last answered check-in of each machine. w.thief() repeats these check-ins with
// old secrets.
func (n *network) overhear(m message) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if id, _, ok := strings.Cut(strings.TrimPrefix(m.header.Get("Authorization"), "Bearer "), "."); ok && m.path == wire.PathCheckIn {
		n.lastCheckIn[id] = m
	}
}

var errNetwork = errors.New("simulated network failure")

// conn is the connection of one process. It fails once the process is dead.
type conn struct {
	*network
	process *process
}

func (c conn) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}

	m := message{r.Method, r.URL.Path, r.Header.Clone(), body, r.URL.Host}
	f := c.nextOutcome()
	if !c.process.alive() || f == dropRequest || c.shutDoor(m.host) {
		return nil, errNetwork
	}

	if f == delayRequest {
		c.hold(m)
		return nil, errNetwork
	}

	answer := c.plane.deliver(m)
	if answer != nil && c.plane.gate != nil {
		c.countRefused(m, answer.StatusCode)
	}

	switch {
	case answer == nil || f == dropAnswer || !c.process.alive():
		return nil, errNetwork
	case f == duplicate:
		c.hold(m)
	case f == hang:
		<-r.Context().Done()
		return nil, r.Context().Err()
	}

	answer.Request = r
	c.overhear(m)
	return answer, nil
}

// agentProcess is the part of agentd that manages the credential: the check-in loop, the client and
// the files.
type agentProcess struct {
	process *process
	store   *credential.Store
	loop    *checkin.Loop
	stop    context.CancelFunc
	done    chan struct{}
}

// box is a simulated machine.
type box struct {
	disk         *disk
	agents       []*agentProcess // usually one; two if a second agentd was started by mistake
	installation secret.Digest
	id           string // machine ID from the last admission
	most         int64  // highest generation allowed, given the rotations requested so far
}

// known is a secret that was written to a disk or that an installer had.
type known struct {
	generation int64
	secret     secret.Text
}

// world is a plane, its machines and the network between them.
type world struct {
	net   *network
	plane *plane
	boxes []*box

	mu      sync.Mutex
	secrets map[string]map[secret.Digest]known // by machine ID and by digest
}

func newWorld(dir string, boxes int) (*world, error) {
	p, err := newPlane(dir)
	if err != nil {
		return nil, err
	}
	return worldOf(p, boxes), nil
}

func worldOf(p *plane, boxes int) *world {
	w := &world{
		plane:   p,
		net:     &network{plane: p, lastCheckIn: map[string]message{}, refused: map[string]int{}, disks: map[string]*disk{}},
		secrets: map[string]map[secret.Digest]known{},
	}
	for range boxes {
		w.boxes = append(w.boxes, &box{disk: newDisk(w.written), installation: secret.New("").Digest()})
	}
	return w
}

// w.written is called for every file that is written to a disk. If the file is a credential, it
// stores the secret in w.secrets.
func (w *world) written(data []byte) {
	var f struct {
		Machine    string `json:"machine"`
		Generation int64  `json:"generation"`
		Secret     string `json:"secret"`
	}
	if json.Unmarshal(data, &f) == nil && f.Secret != "" {
		w.learn(f.Machine, f.Generation, secret.FromString(f.Secret))
	}
}

func (w *world) learn(id string, generation int64, s secret.Text) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.secrets[id] == nil {
		w.secrets[id] = map[secret.Digest]known{}
	}
	w.secrets[id][s.Digest()] = known{generation, s}
}

func (w *world) start(b *box) {
	p := &process{disk: b.disk}
	a := &agentProcess{process: p, store: credential.Open(p), done: make(chan struct{})}
	a.loop = &checkin.Loop{Credentials: a.store, Log: hclog.NewNullLogger(),
		BuildBody: func() wire.CheckBody {
			return wire.CheckBody{HostName: "box", HaveMaterialVersions: a.store.Status().StatementVersions}
		},
		Dial: func(pl credential.PlaneConfig, gate *wire.CredentialGate) (checkin.PlaneClient, error) {
			return agent.NewWithTransport(conn{w.net, p}, pl, gate), nil
		}}

	a.loop.Init()
	ctx, cancel := context.WithCancel(context.Background())
	a.stop = cancel
	go func() {
		defer close(a.done)
		a.loop.Run(ctx)
	}()
	b.agents = append(b.agents, a)
}

// a.end ends the process. If last is true, the process first sends its last check-in, as after a
// signal. Otherwise it is killed.
func (a *agentProcess) end(last bool) {
	if !last {
		a.process.die()
	}
	a.stop()
	<-a.done
	if last {
		a.loop.SendFinalCheckIn(wire.ReasonSignal)
	}
	a.process.die()
}

// reap removes the processes that crashed, and reports whether there were any.
func (b *box) reap() (died bool) {
	var alive []*agentProcess
	for _, a := range b.agents {
		if a.process.alive() {
			alive = append(alive, a)
			continue
		}
		a.end(false)
		died = true
	}
	b.agents = alive
	return died
}

func (b *box) killAll() {
	for _, a := range b.agents {
		a.end(false)
	}
	b.agents = nil
}

// install does what `fleet install` does: it admits the installation with a new secret and
// writes the credential to the machine. If crash is not 0, the process on the machine dies at
// the disk operation with this number.
func (w *world) install(b *box, crash int) error {
	s := secret.New("fm_")
	var token *wire.CredentialGate
	if w.plane.gate != nil {
		v, ok := w.plane.gate.TargetToken()
		if !ok {
			return errors.New("the plane has no gate token for the machine")
		}
		token = &v
	}

	did, err := w.plane.store.Admit(context.Background(), machine.Admission{By: owner, Installation: b.installation, CredentialDigest: s.Digest()}, time.Now())
	if err != nil {
		return err
	}
	if b.id != did.Row.ID {
		b.id, b.most = did.Row.ID, 2 // the machine replaces its first secret by itself, which adds a generation
	}
	if did.Outcome == machinecred.AdmitInUse {
		return nil // the machine keeps its credential
	}

	w.learn(b.id, did.Row.Credential.Generation, s)
	p := &process{disk: b.disk, crashIn: crash}
	_, err = credential.Open(p).Install(&wire.Credential{Schema: wire.SchemaCredential, MachineID: b.id, Generation: did.Row.Credential.Generation,
		Secret: s.Reveal(), Plane: wire.PlaneEndpoint{URL: "https://plane.example", RootsPEM: "system"}, GateToken: token}, false)
	died := !p.alive()

	p.die()
	if err != nil && !died && !b.disk.full && !b.disk.unread {
		return err
	}

	for _, a := range b.agents {
		a.store.Reload()
		a.loop.NotifyReloaded()
	}

	return nil
}

// w.ask requests a rotation if no request is pending, and raises b.most by one generation. It raises b.most by two if
// the machine has already staged a new secret, because the machine must use that secret first.
func (w *world) ask(b *box) {
	r := w.row(b.id)
	if r == nil || !r.PendingRequests.RotateRequestedAt.IsZero() {
		return
	}

	b.most++
	b.disk.mu.Lock()
	_, staged := b.disk.now[credential.NextFile]
	b.disk.mu.Unlock()

	if r.Credential.Generation > 1 && staged {
		b.most++
	}
	w.edit(b.id, store.MachineChange{Request: &machine.Request{Kind: wire.ScopeRotate}})
}

// edit applies a person's change. It does nothing for a deleted machine.
func (w *world) edit(id string, ch store.MachineChange) {
	ch.By, ch.At = owner, time.Now()
	w.plane.store.EditMachine(context.Background(), id, ch)
}

// row returns the plane's record of a machine, or nil if there is none.
func (w *world) row(id string) *machine.Row {
	r, err := w.plane.store.Machine(context.Background(), id)
	if err != nil {
		return nil
	}
	return r
}

// w.look returns the records of all machines that ever existed, by machine ID.
func (w *world) look() map[string]*machine.Row {
	w.mu.Lock()
	defer w.mu.Unlock()
	rows := map[string]*machine.Row{}
	for id := range w.secrets {
		rows[id] = w.row(id)
	}
	return rows
}

// w.holds checks the first invariant: after a power cut at this moment, the machine's disk would
// contain a credential that the plane accepts.
func (w *world) holds(rows map[string]*machine.Row, b *box) error {
	r := rows[b.id]
	if r == nil || !r.Credential.EverAccepted {
		return nil // the invariant applies only to machines that exist and have used their credential
	}
	for i, image := range b.disk.images() {
		if !accepted(r, image) {
			return fmt.Errorf("%s, generation %d: a power cut could leave a disk without an accepted credential (image %d): %s",
				b.id, r.Credential.Generation, i, names(image))
		}
	}
	return nil
}

// accepted reports whether a disk image contains a complete credential that the plane accepts.
func accepted(r *machine.Row, image map[string]*inode) bool {
	for _, name := range []string{credential.CurrentFile, credential.NextFile, credential.PreviousFile} {
		var f struct {
			Machine string `json:"machine"`
			Secret  string `json:"secret"`
		}
		if n := image[name]; n == nil || json.Unmarshal([]byte(n.data), &f) != nil || f.Machine != r.ID {
			continue
		}
		switch r.Credential.ClassifySecret(secret.FromString(f.Secret).Digest()) {
		case machinecred.Current, machinecred.Next:
			return true
		}
	}

	return false
}

func names(image map[string]*inode) string {
	var out []string
	for name := range image {
		out = append(out, name)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// w.dead returns the secrets of earlier generations and of deleted machines.
func (w *world) dead(rows map[string]*machine.Row) map[string][]known {
	w.mu.Lock()
	defer w.mu.Unlock()

	out := map[string][]known{}
	for id, of := range w.secrets {
		r := rows[id]
		for d, k := range of {
			// Also return a secret of the current generation if the plane does not know that secret. The plane has
			// never accepted it, and must not accept it now.
			if r == nil || k.generation < r.Credential.Generation || k.generation == r.Credential.Generation && r.Credential.ClassifySecret(d) == machinecred.Unknown {
				out[id] = append(out[id], k)
			}
		}
	}

	return out
}

// w.thief checks the second invariant: the plane accepts no secret of an earlier generation or
// of a deleted machine. It sends each of these secrets to every route. It also sends each in a
// copy of the machine's last check-in, which the plane could mistake for a plain check-in.
func (w *world) thief(rows map[string]*machine.Row, rotates bool) error {
	for id, of := range w.dead(rows) {
		for _, k := range of {
			fresh := http.Header{wire.HeaderCheckIn: {"instance=thief; seq=1"}}
			tries := []message{{"POST", wire.PathCheckIn, fresh, []byte("{}"), ""}}
			if rotates {
				tries = append(tries, message{"POST", wire.PathRotate, fresh,
					fmt.Appendf(nil, `{"generation":%d,"digest":"%s"}`, k.generation+1, secret.New("fm_").Digest().Hex()), ""})
			}

			w.net.mu.Lock()
			if m, ok := w.net.lastCheckIn[id]; ok {
				tries = append(tries, m)
			}
			w.net.mu.Unlock()

			for _, m := range tries {
				m.header = m.header.Clone()
				m.header.Set("Authorization", "Bearer "+id+"."+k.secret.Reveal())
				if a := w.plane.deliver(m); a != nil && a.StatusCode != 401 && a.StatusCode != 409 && a.StatusCode != 410 {
					return fmt.Errorf("%s: an old secret of generation %d gets status %d at %s", id, k.generation, a.StatusCode, m.path)
				}
			}
		}
	}

	return nil
}
