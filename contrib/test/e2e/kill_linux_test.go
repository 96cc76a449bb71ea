//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// killRounds is the default number of rounds of TestKilledAtRandom. FLEET_KILL_ROUNDS
// overrides it.
const killRounds = 20

// TestKilledAtRandom kills planed, agentd or fleet at a random moment of a command and lets
// them recover. After that, there must be one machine, with the same ID unless it was
// uninstalled. Its credential works, its files are complete and its reported states are
// right. Every change that the plane confirmed is still there.
func TestKilledAtRandom(t *testing.T) { // R6, R12, R20, R21, R23
	tier.BeforeRelease(t)
	t.Parallel()
	rounds := killRounds
	if s := os.Getenv("FLEET_KILL_ROUNDS"); s != "" {
		var err error
		if rounds, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}

	w := newWorld(t)
	k := &killer{world: w, host: w.host(lab.HostSpec{}), rand: rand.New(rand.NewPCG(tier.Seed(t), 0)), killed: map[string]int{}}
	k.id = w.install(k.host, "dana", "box").Machine.ID

	for i := range rounds {
		k.round(i)
		if t.Failed() {
			t.Fatalf("round %d of %d", i, rounds)
		}
	}

	w.must("fleet", "audit", "verify")
	t.Logf("killed: %v", k.killed)
}

// killer runs one command per round on a machine and kills a program meanwhile.
type killer struct {
	*world
	host   *lab.Host
	rand   *rand.Rand
	id     string
	label  string // value of the label "round" that the plane last confirmed
	trying string // label value that a failed `fleet label` may or may not have set
	killed map[string]int
}

func (k *killer) round(i int) {
	value := fmt.Sprintf("r%d", i)
	commands := []struct {
		name  string
		args  []string
		spans time.Duration // approximate duration of the command; the kill comes at a random moment within it
	}{
		{"install", k.installArgs(k.host, "dana", "box"), 1500 * time.Millisecond},
		{"uninstall", []string{"uninstall", "box"}, 1500 * time.Millisecond},
		{"label", []string{"label", "box", "round=" + value}, 60 * time.Millisecond},
		{"exec", []string{"exec", "box", "--", "sh", "-c", "echo $$ > f.new && mv f.new f"}, 700 * time.Millisecond},
	}
	d := commands[k.rand.IntN(len(commands))]
	victim := []string{"planed", "agentd", "fleet", "fleet-host"}[k.rand.IntN(4)]
	after := time.Duration(k.rand.Int64N(int64(d.spans)))
	what := fmt.Sprintf("round %d: %s, %s killed after %v", i, d.name, victim, after.Round(time.Millisecond))

	ctx, cancel := context.WithTimeout(k.t.Context(), hangAfter)
	defer cancel()

	c := k.cmd(ctx, "fleet", d.args...)
	// The command gets its own process group, so that the programs that it starts can be
	// killed with it.
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var said bytes.Buffer
	c.Stdout, c.Stderr = &said, &said
	if err := c.Start(); err != nil {
		k.t.Fatal(err)
	}

	done := make(chan error, 1)
	go func() { done <- c.Wait() }() // this goroutine ends when the command ends, at the latest when the context kills it
	timer := time.NewTimer(after)
	defer timer.Stop()

	var err error
	early := false
	select {
	case err = <-done:
		early = true
	case <-timer.C:
	}

	if !early || victim == "planed" || victim == "agentd" {
		k.killed[victim]++
	}

	switch victim {
	case "planed":
		k.endPlane(syscall.SIGKILL)
		k.startPlane()
	case "agentd":
		// pkill fails if no agentd runs, for example after an uninstall.
		k.sh(k.host, "root", "pkill -9 -x agentd || true")
	case "fleet":
		if !early {
			c.Process.Signal(syscall.SIGKILL)
		}
	case "fleet-host":
		if !early {
			syscall.Kill(-c.Process.Pid, syscall.SIGKILL)
		}
	}

	if !early {
		err = <-done
	}

	if ctx.Err() != nil {
		k.t.Errorf("%s: the command hangs: %s", what, said.String())
		return
	}

	if d.name == "label" {
		if err == nil {
			k.label, k.trying = value, ""
		} else {
			k.trying = value
		}
	}

	k.retryInstall(what, d.name == "uninstall")
	k.look(what)
	if k.t.Failed() {
		k.t.Logf("%s ended with %v: %s", what, err, said.String())
	}
}

// retryInstall runs `fleet install` until it succeeds, as a person would do after a failure.
func (k *killer) retryInstall(what string, uninstalled bool) {
	k.poll(what+": an install to succeed", func() error {
		r := k.run("fleet", k.installArgs(k.host, "dana", "box", "--json")...)
		var doc wire.InstallResult
		switch {
		case r.exit == 0:
			if err := json.Unmarshal([]byte(r.out), &doc); err != nil || doc.Machine == nil {
				k.t.Fatalf("%s: want a document with a machine, got %v: %s", what, err, r)
			}
		case strings.Contains(r.err, "install_running"), r.exit == 8:
			return fmt.Errorf("%s", r)
		default:
			k.t.Fatalf("%s: install: %s", what, r)
		}

		if doc.Machine.ID != k.id {
			if !uninstalled {
				k.t.Errorf("%s: the machine ID is %s, was %s", what, doc.Machine.ID, k.id)
			}
			k.id, k.label, k.trying = doc.Machine.ID, "", ""
		}

		return nil
	})
}

// k.look checks that the plane and the machine are in the right state. It is called while no
// command runs.
func (k *killer) look(what string) {
	k.t.Helper()
	all := k.machines()
	if len(all) != 1 || all[0].ID != k.id {
		k.t.Errorf("%s: the plane has the machines %+v, want only the installed one", what, all)
		return
	}

	k.poll(what+": the expected state", func() error {
		m := k.show(k.id)
		if m.Presence != wire.Present || m.Lifecycle.State != wire.LifecycleRunning || m.Name != "box" {
			return fmt.Errorf("%s, %+v, %q", m.Presence, m.Lifecycle, m.Name)
		}
		if m.Credential.Generation < 2 || m.Credential.NextPending {
			return fmt.Errorf("the secret from the install is still in use: %+v", m.Credential)
		}

		st, err := k.status()
		if err != nil {
			return err
		}
		if st.Machine != k.id || st.CredentialState != wire.CredentialOK || st.CredentialGeneration != m.Credential.Generation || st.LastCheckIn == nil || !st.LastCheckIn.OK {
			return fmt.Errorf("the agent says %+v, the plane generation %d", st, m.Credential.Generation)
		}

		return nil
	})

	switch got := k.show(k.id).Labels["round"]; {
	case got == k.label:
	case got == k.trying && got != "":
		k.label = got
	default:
		k.t.Errorf("%s: label %q, the plane confirmed %q", what, got, k.label)
	}

	k.trying = ""
	k.files(what)
	if r := k.run("fleet", "exec", "box", "--", "echo", "alive"); r.out != "alive\n" {
		k.t.Errorf("%s: want the output \"alive\", got %s", what, r)
	}

	if f := strings.TrimSpace(k.sh(k.host, "dana", "cat f 2>/dev/null || echo 1")); f == "" {
		k.t.Errorf("%s: a file written by a session is incomplete", what)
	}
}

func (k *killer) status() (st wire.AgentStatus, err error) {
	ctx, cancel := context.WithTimeout(k.t.Context(), 20*time.Second)
	defer cancel()
	out, err := k.host.Exec(ctx, "dana", "sh", "-c", "exec "+dataGlob+"/current/agentd status --json")
	if err != nil {
		return st, err
	}
	return st, json.Unmarshal([]byte(out), &st)
}

// k.files checks that every file of the installation is complete and that no temporary file
// is left.
func (k *killer) files(what string) {
	k.t.Helper()
	const each = `cd ` + dataGlob + ` || exit 1
for f in credential credential.next credential.previous plane.json service.json; do
  [ -e "$f" ] && { echo "== $f $(stat -c %a "$f")"; cat "$f"; echo; }
done
echo "== installation $(stat -c %a installation)"; cat installation
echo "== tree 0"; ls -A versions`

	seen := map[string]string{}
	for _, part := range strings.Split("\n"+k.sh(k.host, "dana", each), "\n== ")[1:] {
		head, body, _ := strings.Cut(part, "\n")
		name, mode, _ := strings.Cut(head, " ")
		seen[name] = strings.TrimSpace(body)
		if strings.HasSuffix(path.Ext(name), "json") || strings.HasPrefix(name, "credential") {
			if !json.Valid([]byte(body)) {
				k.t.Errorf("%s: %s is not valid JSON: %d bytes", what, name, len(body))
			}
		}
		if name != "tree" && mode != "600" {
			k.t.Errorf("%s: %s has mode %s, want 600", what, name, mode)
		}
	}

	var c wire.Credential
	if err := json.Unmarshal([]byte(seen["credential"]), &c); err != nil || c.MachineID != k.id {
		k.t.Errorf("%s: the credential belongs to %s: %v", what, c.MachineID, err)
	}

	if id := seen["installation"]; len(id) != 32 || strings.Trim(id, "0123456789abcdef") != "" {
		k.t.Errorf("%s: the installation id has %d characters", what, len(id))
	}
	if tree := strings.Fields(seen["tree"]); len(tree) != 1 || len(tree[0]) != 64 {
		k.t.Errorf("%s: want one version, got %v", what, tree)
	}

	// The running agent has temporary files too, but each only for a moment.
	k.poll(what+": the end of all temporary files", func() error {
		if left := k.sh(k.host, "dana", "find "+dataGlob+" -name '*.fleet-tmp*'; true"); left != "" {
			return errors.New(left)
		}
		return nil
	})
}
