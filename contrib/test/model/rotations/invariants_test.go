//go:build integration

package rotations

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	agentclient "fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/core/workstation/localstate"
)

// secrets has everything that the plane has ever accepted.
type secrets struct {
	gates       []*gateToken
	credentials []*usedCredential
	retired     []string // URLs and pins
	url         string   // the URL of the latest rotation
}

func (s *secrets) retire(value string) { s.retired = append(s.retired, value) }

type gateToken struct {
	wire.CredentialGate
	retired bool
}

type usedCredential struct {
	bearer  credential.Credential
	key     *certificate.KeyPair // nil without mutual TLS
	retired bool
}

type overview struct {
	Attention []advice.Item `json:"attention"`
	Revived   []string      `json:"undone_rotations"`
}

func (w *world) overview() (o overview) {
	w.ask("overview", &o)
	return o
}

func (o overview) has(kinds ...string) bool {
	return slices.ContainsFunc(o.Attention, func(it advice.Item) bool { return slices.Contains(kinds, it.Kind) })
}

func (o overview) names(kind string, m *machine) bool {
	return slices.ContainsFunc(o.Attention, func(it advice.Item) bool { return it.Kind == kind && slices.Contains(it.Machines, m.name) })
}

// lostWay reports whether a restore has undone a rotation of the URL or root.
func (o overview) lostWay() bool {
	return slices.Contains(o.Revived, wire.MaterialURL) || slices.Contains(o.Revived, wire.MaterialTrust)
}

func (w *world) row(m *machine) wire.Machine {
	row, err := w.client().Machine(w.network.context(), m.id)
	w.check(err)
	return row
}

func (w *world) workstation() *localstate.Plane {
	p, err := localstate.DirsOf(func(name string) string { return w.owner[name] }).OpenPlane("")
	w.check(err)
	return p
}

// awaitCheckIns waits for the running machines, and returns those that do not check in.
func (w *world) awaitCheckIns() (stranded []*machine) {
	started := time.Now()
	for delay := 2 * interval; ; delay = min(2*delay, 30*time.Second) {
		wait(delay)
		stranded = slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !m.host.isOn() || m.host.checksIn() })

		// An agent may have to try each of its credentials. Until its first response, it has the default interval.
		stillTrying := func(m *machine) bool { return time.Since(started).Seconds() < 30*m.host.loop.LastResult().IntervalS }
		if !slices.ContainsFunc(stranded, stillTrying) {
			return stranded
		}
		if time.Since(started) < pacing.AbsenceTimeout() {
			continue
		}

		if o := w.overview(); !slices.ContainsFunc(stranded, func(m *machine) bool { return !o.explains(m) }) {
			return stranded
		}
	}
}

// explains reports whether the overview names a true cause for a machine that cannot check in.
func (o overview) explains(m *machine) bool {
	rolledBack := m.newerDisk != ""
	switch {
	case o.lostWay(), o.has(wire.OrderWaitsRollback):
		return true
	case o.names(wire.ConcernRevived, m) && (m.lost || rolledBack):
		return true
	}
	return rolledBack && o.names(wire.ConcernBehind, m)
}

func (w *world) checkInvariants() overview {
	stranded := w.awaitCheckIns()
	o := w.overview()
	for _, m := range w.machines {
		switch {
		case slices.Contains(stranded, m) && !o.explains(m):
			w.run("overview")
			w.failf("%s cannot check in, and the overview does not say why: %s", m.name, m.host.loop.LastResult().Error)
		case m.host.isOn() && m.host.checksIn() && o.names(wire.ConcernBehind, m):
			w.failf("%s checks in, but the overview calls its credential outdated", m.name)
		case slices.Contains(stranded, m) && m.clone != nil && m.clone.checksIn() && !o.names(wire.ConcernClone, m):
			w.failf("the copy of %s has taken its identity", m.name)
		}
	}

	if !o.has(wire.OrderWaitsRollback) { // that problem says that any retired secret may be valid again
		w.noteGateTokens()
		w.noteCredentials()
		w.checkSecrets(o)
	}

	return o
}

func (w *world) noteGateTokens() {
	for _, file := range []string{w.plane.gateFile, w.plane.gateFile + ".secondary"} {
		text, _ := os.ReadFile(file) // the secondary file is usually missing
		token, err := wire.ParseGateFile(string(text))
		known := slices.ContainsFunc(w.secrets.gates, func(g *gateToken) bool { return g.CredentialGate == token })
		if err == nil && !known {
			w.secrets.gates = append(w.secrets.gates, &gateToken{CredentialGate: token})
		}
	}

	status := w.gateStatus()
	for _, g := range w.secrets.gates {
		if status.State != wire.RotationRunning && g.Version != status.Version {
			g.retired = true
		}
	}
}

func (w *world) noteCredentials() {
	for _, m := range w.machines {
		row := w.row(m)
		if row.Requests.Rotate != nil {
			continue
		}

		known := false
		bearer, _ := m.host.loop.Credentials.CredentialToPresent()
		for _, c := range w.secrets.credentials {
			c.retired = c.retired || (c.bearer.MachineID == m.id && c.bearer.Generation < row.Credential.Generation)
			known = known || c.bearer.Secret.Digest() == bearer.Secret.Digest()
		}

		if !known && m.host.isOn() && m.host.checksIn() {
			w.secrets.credentials = append(w.secrets.credentials, &usedCredential{bearer: bearer, key: m.host.loop.MutualTLS.Certs.CurrentKey()})
		}
	}
}

// checkSecrets presents each retired secret to the plane. The overview must not be newer than these requests.
func (w *world) checkSecrets(o overview) {
	if slices.Contains(w.secrets.retired, w.settings().URL) && !slices.Contains(o.Revived, wire.MaterialURL) {
		w.failf("a retired URL is in use")
	}
	if slices.Contains(w.secrets.retired, w.settings().CAPin) && !slices.Contains(o.Revived, wire.MaterialTrust) {
		w.failf("a retired root is in use")
	}

	ctx := w.network.context()
	at := credential.PlaneConfig{URL: w.settings().URL, RootsPEM: w.rootPEM()}
	for _, g := range w.secrets.gates {
		if g.retired && !slices.Contains(o.Revived, wire.MaterialGate) && w.acceptsGate(ctx, at, g) {
			w.failf("version %d of the gate token is retired, but valid", g.Version)
		}
	}

	for _, m := range w.machines {
		for _, c := range w.secrets.credentials {
			silent := c.retired && c.bearer.MachineID == m.id && !o.names(wire.ConcernRevived, m)
			// The request would mark a rolled-back machine, and so hide a failure of the first invariant.
			if silent && m.newerDisk == "" && w.acceptsCredential(ctx, at, c) {
				w.failf("generation %d of %s is retired, but valid", c.bearer.Generation, m.name)
			}
		}
	}
}

// acceptsGate sends a malformed check-in, which gets status 400 if it passes the gate.
func (w *world) acceptsGate(ctx context.Context, at credential.PlaneConfig, g *gateToken) bool {
	_, err := w.network.agentClient(at, &g.CredentialGate, nil).CheckIn(ctx, credential.Credential{}, wire.CheckInHeader{}, nil)
	return w.statusOf(err) != http.StatusUnauthorized
}

func (w *world) acceptsCredential(ctx context.Context, at credential.PlaneConfig, c *usedCredential) bool {
	var source func() *tls.Certificate
	if c.key != nil {
		if !time.Now().Before(c.key.Expires) {
			return false
		}
		at.URL += ":" + mtlsPort
		source = func() *tls.Certificate { return c.key.TLSCert }
	}

	_, _, err := w.network.agentClient(at, nil, source).FetchMaterial(ctx, c.bearer, wire.MaterialGate, 1)
	if c.key != nil && err != nil && !errors.As(err, new(*agentclient.Refusal)) {
		return false // the handshake failed, because the certificate's root is retired
	}

	return !slices.Contains([]int{http.StatusUnauthorized, http.StatusConflict}, w.statusOf(err))
}

func (w *world) statusOf(err error) int {
	if refusal, ok := errors.AsType[*agentclient.Refusal](err); ok {
		return refusal.HTTPStatus
	}
	w.check(err)
	return http.StatusOK
}

// follow runs the command that the overview prints for a kind of problem.
func (w *world) follow(it advice.Item, verb string) {
	for _, step := range it.Steps {
		if line, ok := strings.CutPrefix(step.Command, "fleet "+verb+" "); ok {
			if verb == "delete" {
				line += " --yes"
			}
			w.must("%s %s", verb, line)
			return
		}
	}
	w.run("overview")
	w.failf("the overview has no fleet %s for %s", verb, it.Kind)
}

// repair follows the overview until every running machine checks in, and no retired secret is valid.
func (w *world) repair() {
	w.tellf("the owner follows the overview")
	if o := w.overview(); o.lostWay() {
		w.repeatSigned(o)
	}

	for range 4 * len(w.machines) {
		attention := w.overview().Attention
		i := slices.IndexFunc(attention, func(it advice.Item) bool {
			return slices.Contains([]string{"rotation_undone", wire.ConcernRevived, wire.ConcernBehind, wire.ConcernClone}, it.Kind)
		})
		if i < 0 {
			return
		}
		w.repairOne(attention[i])
		w.checkInvariants()
	}

	w.run("overview")
	w.failf("the remedies do not end the problems")
}

func (w *world) repairOne(it advice.Item) {
	if it.Kind == "rotation_undone" {
		w.finishDrill()
		if w.gateStatus().RollingBack { // the backup has an abort in progress, which retires the revived token
			w.run("rotate gate --leave-absent")
		} else {
			w.follow(it, "rotate")
		}
		return
	}

	// The steps are for one of the named machines.
	var steps strings.Builder
	for _, step := range it.Steps {
		steps.WriteString(step.Command + " \n")
	}

	m := w.machines[slices.IndexFunc(w.machines, func(m *machine) bool {
		return strings.Contains(steps.String(), m.id) || strings.Contains(steps.String(), " "+m.name+" ")
	})]

	switch {
	case !m.host.isOn():
		w.tellf("%s is switched on", m.name)
		w.boot(m.host)
	case m.clone != nil:
		w.tellf("the copy of %s is shut down", m.name)
		m.clone.shutDown()
		m.clone = nil
	case m.host.checksIn() && m.lost && it.Kind == wire.ConcernRevived && w.row(m).Requests.Rotate != nil: // it uses credential.lasting
		w.passMonth()
	case m.host.checksIn():
		w.follow(it, "rotate")
	case it.Kind == wire.ConcernBehind && m.newerDisk != "" && w.oneIn(2):
		w.tellf("%s gets its newer disk back", m.name)
		m.host.shutDown()
		m.host, m.newerDisk = &host{dir: m.newerDisk}, ""
		w.boot(m.host)
	default:
		w.follow(it, "delete")
		w.install(m)
		w.awaitCheckIns()
		w.backUp()
	}
}

// repeatSigned repeats the lost rotations of the URL and the root.
func (w *world) repeatSigned(o overview) {
	for _, m := range w.machines {
		w.boot(m.host)
	}

	if slices.Contains(o.Revived, wire.MaterialURL) {
		w.run("rotate url --quiet --timeout 3m --to %s", w.secrets.url)
	}
	if slices.Contains(o.Revived, wire.MaterialTrust) {
		w.run("rotate ca --quiet --timeout 3m --to %s", w.newRoot())
	}

	reinstall := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m.host.checksIn() })
	for _, m := range reinstall {
		w.tellf("%s stays absent: %s", m.name, m.host.loop.LastResult().Error)
		m.clone.shutDown()
		w.must("delete %s --yes", m.id)
	}

	for _, verb := range []string{"url", "ca"} {
		w.run("rotate %s --resume --quiet --timeout 3m", verb)
	}

	w.logIn()
	w.updateCrontab()
	for _, m := range reinstall {
		w.install(m)
	}

	w.checkInvariants()
	w.backUp()
}
