//go:build integration

package moving_test

import (
	"crypto/rand"
	mathrand "math/rand/v2"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// rotations is the model: a plane, its machines, and the steps that an owner can take.
type rotations struct {
	*world
	machines []*agent
	random   *mathrand.Rand
	listen   string
	rootKey  string
	system   bool // the machines are sent to the system's roots
}

func (m *rotations) rotate(args ...string) {
	args = append([]string{"rotate"}, args...)
	if out, errOut, exit := m.run("", "fleet", append(args, "--leave", "away=yes", "--quiet", "--timeout", "2m")...); exit != 0 || out+errOut != "" {
		m.t.Fatalf("fleet %s: exit %d: %s%s", args, exit, out, errOut)
	}
}

// begin starts a rotation, and returns when all running machines have the new value. The machines that are away keep
// the rotation from ending.
func (m *rotations) begin(kind string, args ...string) {
	var log programs.Output
	command := run(m.t, &log, m.env, "fleet", append([]string{"rotate", kind}, args...)...)
	defer command.end(syscall.SIGTERM)
	running := len(m.machines) - len(m.away())
	m.poll("the running machines to get the new "+kind, func() error {
		r := m.rotation(kind)
		if r.State != wire.RotationRunning || r.Step != wire.StepRoll || r.MachineCounts.Moved < running {
			return errorf("%+v: %s", r, log.String())
		}
		return nil
	})
}

// abort takes the rotation back while other machines are away, so that some are left with the aborted value.
func (m *rotations) abort(kind string, args ...string) {
	m.chooseAway("the abort")
	_, errOut, exit := m.run("", "fleet", append([]string{"rotate", kind, "--abort", "--timeout", "1ms"}, args...)...)
	if exit != 0 && exit != 8 {
		m.t.Fatalf("fleet rotate %s --abort: exit %d: %s", kind, exit, errOut)
	}
	_, errOut, _ = m.run("", "fleet", "rotate", kind, "--resume", "--leave", "away=yes", "--timeout", "2m")
	if r := m.rotation(kind); r.State != wire.RotationAborted {
		m.t.Fatalf("the rotation is not aborted: %+v: %s", r, errOut)
	}
}

// refuse makes the door close each connection. It keeps its port, so that no other test gets these connections.
func (d *door) refuse() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	for c := range d.in {
		c.Close()
	}
}

func (m *rotations) prepareRoot() (pin, key string) {
	key = m.root + "/root-" + rand.Text()
	pin = strings.TrimSpace(m.must("planed", "ca", "new-root", "--data", m.data, "--root-key-out", key))
	m.restart(m.args...)
	return pin, key
}

func (m *rotations) take(step string) {
	switch step {
	case "gate":
		m.rotate("gate")
	case "url":
		m.rotate("url", "--to", openDoor(m.t, m.listen).url(), "--key", m.key)
	case "root":
		pin, key := m.prepareRoot()
		m.rotate("ca", "--to", pin, "--key", m.key)
		m.rootKey, m.system = key, false
	case "system":
		if !m.system {
			m.rotate("ca", "--to", "system", "--key", m.key)
		}
		m.system = true
	case "aborted gate":
		m.begin("gate")
		m.abort("gate")
	case "aborted url":
		door := openDoor(m.t, m.listen)
		m.begin("url", "--to", door.url(), "--key", m.key)
		door.refuse() // a URL that stops working is the usual reason for an abort
		m.abort("url", "--key", m.key)
	case "aborted root":
		pin, _ := m.prepareRoot()
		m.begin("ca", "--to", pin, "--key", m.key)
		m.abort("ca", "--key", m.key)
	case "aborted system":
		if !m.system {
			m.begin("ca", "--to", "system", "--key", m.key)
			m.abort("ca", "--key", m.key)
		}
	case "renew":
		_, errOut, exit := m.run("", "planed", "ca", "renew", "--data", m.data, "--root-key", m.rootKey)
		if exit != 0 && (exit != 9 || !strings.Contains(errOut, "box")) {
			m.t.Fatalf("planed ca renew fails, and names no machine: exit %d: %s", exit, errOut)
		}
		m.restart(m.args...)
	}
}

func (m *rotations) setAway(a *agent, away bool) {
	switch {
	case away && a.process != nil:
		a.stop()
		m.must("fleet", "label", a.name, "away=yes")
	case !away && a.process == nil:
		a.launch()
		m.must("fleet", "label", a.name, "away=no")
	}
}

func (m *rotations) away() (names []string) {
	for _, a := range m.machines {
		if a.process == nil {
			names = append(names, a.name)
		}
	}
	return names
}

// chooseAway stops the first two machines, and stops or starts each of the others.
func (m *rotations) chooseAway(step string) {
	for i, a := range m.machines {
		m.setAway(a, i < 2 || m.random.IntN(2) == 0)
	}
	m.t.Logf("%s without %s", step, m.away())
}

// TestMachinesReturnAfterAnyRotations takes real programs through a sequence of finished and aborted rotations. Two
// machines are away all the time, and the others at random steps. Every second one uses mutual TLS. In the end, each must
// have the latest URL and roots. FLEET_MODEL_SEED chooses another sequence.
func TestMachinesReturnAfterAnyRotations(t *testing.T) { // R26, R27
	tier.BeforeRelease(t)
	t.Parallel()
	steps := []string{"aborted url", "gate", "aborted root", "root", "aborted system", "system", "aborted gate", "root", "renew", "url"}
	seed, _ := strconv.ParseUint(os.Getenv("FLEET_MODEL_SEED"), 10, 64)
	random := mathrand.New(mathrand.NewPCG(seed, 0))
	if seed != 0 {
		steps = append(steps, steps...)
		random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	}

	w := newWorld(t, "--mtls-listen", freeAddr(t))
	m := &rotations{world: w, random: random, listen: strings.Replace(w.url, "https://localhost", "127.0.0.1", 1), rootKey: w.data + "/root.key"}
	w.must("planed", "gate", "new", w.root+"/gate")
	w.restart(append(append(w.args, "--gate-token-file", w.root+"/gate"), w.publicCertificate()...)...)
	for i := range 6 {
		a := w.agent("box"+strconv.Itoa(i), readFile(t, w.data+"/root.pem"))
		a.takes(w.key)
		m.machines = append(m.machines, a)
	}

	w.must("fleet", "rotate", "box1", "box3", "box5", "--kind", "mtls", "--wait", "--timeout", "2m")
	for _, step := range steps {
		m.chooseAway(step)
		m.take(step)
	}

	for _, a := range m.machines {
		m.setAway(a, false)
	}

	url, roots := w.rotation("url"), w.rotation("ca")
	for _, a := range m.machines {
		a.at(url.Value, url.Version)
		a.trusts(roots.Version, roots.Value)
		a.checksInAgain()
	}

	w.awaitRootsConfirmed()
	w.must("planed", "ca", "renew", "--data", w.data, "--root-key", m.rootKey)
}
