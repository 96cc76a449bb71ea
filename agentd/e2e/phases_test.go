//go:build integration

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// No order in this file sets wire.OrderPhases.Reboot, because its machine is the computer that runs the tests. Package
// contrib/test/e2e reboots the hosts of the lab.

// change is a machine that gets one order with phases. Its scripts run in the directory `work`.
type change struct {
	*machine
	plane *orderPlane
	key   ssh.Signer
	work  string
}

func newChange(t *testing.T) change {
	m, p, key := withOrders(t)
	p.Lock()
	defer p.Unlock()
	p.batches = true
	return change{m, p, key, t.TempDir()}
}

// send hands out the order "change". If adjust is not nil, it changes the order.
func (c change) send(script, verify, undo string, adjust func(*wire.Order)) {
	c.plane.send(c.signed(c.plane, c.orderAudienceKey(), c.key, "change", "", func(o *wire.Order) {
		o.Argv = []wire.Exact{"deploy.sh", "v2"}
		o.Script = []byte(script)
		o.Dir = c.work
		o.Phases = &wire.OrderPhases{WithinS: 60, SoakS: 1,
			Verify: &wire.OrderScript{Name: "healthy.sh", Content: []byte(verify)},
			Undo:   &wire.OrderScript{Name: "back.sh", Content: []byte(undo)}}
		if adjust != nil {
			adjust(o)
		}
	}))
}

func (c change) awaitFile(name string) {
	c.t.Helper()
	c.waitFor("the file "+name, func() bool {
		_, err := os.Stat(filepath.Join(c.work, name))
		return err == nil
	})
}

// expect waits for the last report about the order. The output must have the texts in this sequence.
func (c change) expect(report string, texts ...string) {
	c.t.Helper()
	var last string
	c.waitFor("the end of the order", func() bool {
		c.plane.Lock()
		defer c.plane.Unlock()
		if n := len(c.plane.reports); n > 0 {
			last = c.plane.reports[n-1]
		}
		return last != "" && !strings.HasPrefix(last, "change running")
	})

	output := c.must("", "output", "change")
	rest, found := output, true
	for _, text := range texts {
		if _, rest, found = strings.Cut(rest, text); !found {
			break
		}
	}

	if last != "change "+report || !found {
		c.t.Errorf("the report is %q, want %q; the output must have %q:\n%s", last, report, texts, output)
	}
	if left, _ := filepath.Glob(c.data + "/sessions/*/script"); len(left) > 0 {
		c.t.Errorf("the scripts and variables stay in %q", left)
	}
}

// stop hands out a request to stop the order, which was signed at this time.
func (c change) stop(at time.Time) {
	c.plane.send(wire.OrderOffer{Stops: []wire.SealedStop{c.signedStop(c.plane, c.key, "change", at)}})
	c.waitFor("the request to stop", func() bool {
		c.plane.Lock()
		defer c.plane.Unlock()
		return len(c.plane.queue) == 0
	})
}

func TestEveryPhaseGetsArgumentsAndVariables(t *testing.T) { // R47
	t.Parallel()
	c := newChange(t)
	says := func(name string) string { return `echo "` + name + ` $1 $COLOUR $(cat) ${PWD##*/}"` }
	c.send(says("script")+"; exit 7", says("verify"), says("undo"), func(o *wire.Order) {
		o.Env = map[string]wire.Exact{"COLOUR": "red"}
		o.Input = []byte("input")
	})
	dir := filepath.Base(c.work)
	c.expect("done undone 7", "script v2 red input "+dir, "undo v2 red  "+dir, "verify v2 red  "+dir)
}

func TestTimeLimitEndsWholeScriptBeforeUndo(t *testing.T) { // R43, R47
	t.Parallel()
	c := newChange(t)
	c.send(`sleep 1000 & echo $! >child; wait`, "true", `kill -0 $(cat child) 2>/dev/null || echo alone`, func(o *wire.Order) { o.TimeoutS = 5 })
	c.expect("done undone 143", "alone")
}

func TestHungVerificationLeavesServiceOfScriptRunning(t *testing.T) { // R47
	t.Parallel()
	c := newChange(t)
	c.send(`sleep 1000 >/dev/null 2>&1 & echo $! >service`, `test -e undone || sleep 1000`, `kill $(cat service) && echo it ran; touch undone`,
		func(o *wire.Order) { o.Phases.WithinS = 10 })
	c.expect("done undone 1", "it ran")
}

// The running agent keeps working in each case, because it remembers what it has read.
func TestChangeThatBreaksNextStartIsUndone(t *testing.T) { // R47
	t.Parallel()
	for name, c := range map[string]struct{ script, undo string }{
		"data directory": {`chmod 755 "$D"`, `chmod 700 "$D"`},
		"plane":          {`mkdir old; mv "$D"/plane.json* old`, `mv old/* "$D"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			change := newChange(t)
			change.send(c.script, "true", c.undo, func(o *wire.Order) {
				o.Env = map[string]wire.Exact{"D": wire.Exact(change.data)}
				o.Phases.WithinS = 20
			})
			change.expect("done undone 1")
		})
	}
}

func TestSoakWritesOnlyTheTryThatFails(t *testing.T) { // R45, R47
	t.Parallel()
	c := newChange(t)
	verify := `echo >>tries; n=$(($(wc -l <tries))); echo "try $n"; touch at-$n
		if [ $n = 3 ]; then find "$D"/sessions/*/script -newer at-1 >written; exit 1; fi`
	c.send("true", verify, "true", func(o *wire.Order) {
		o.Env = map[string]wire.Exact{"D": wire.Exact(c.data)}
		o.Phases.SoakS = 600
	})

	c.expect("done undone 1", "try 1", "try 3", "try 4")
	if output := c.must("", "output", "change"); strings.Contains(output, "try 2") {
		t.Errorf("the output has a try of the soak that has passed:\n%s", output)
	}

	if written, err := os.ReadFile(c.work + "/written"); err != nil || len(written) > 0 {
		t.Errorf("the tries have written %q (%v)", written, err)
	}
}

func TestUndoThatCannotStartPreventsChange(t *testing.T) { // R47
	t.Parallel()
	c := newChange(t)
	c.send("touch changed", "true", "#!/no/such/shell\n", nil)
	c.expect("done 127")
	if _, err := os.Stat(c.work + "/changed"); err == nil {
		t.Error("the script has run")
	}
}

func TestOrderGoesOnWhenItsProcessesAreKilled(t *testing.T) { // R38, R47
	t.Parallel()
	c := newChange(t)
	c.send("echo script; sleep 1000", "echo verify", "test -e again || { touch again; echo undo; sleep 1000; }; echo undo", nil)

	for _, line := range []string{"script\n", "undo\n"} {
		c.waitFor("the line "+line, func() bool {
			out, _, _ := c.agentd("", "output", "change")
			return strings.Contains(out, line)
		})
		c.kill()
		c.killSessionHosts()
		c.start()
	}

	c.expect("done undone 143", "script\n", "undo\n", "undo\n", "verify\n")
	if n := strings.Count(c.must("", "output", "change"), "script\n"); n != 1 {
		t.Errorf("the script ran %d times", n)
	}
}

func TestOrderGoesOnWhenScriptRestartsAgent(t *testing.T) { // R47
	t.Parallel()
	c := newChange(t)
	c.send("touch began; until test -e restarted; do sleep 0.1; done", "echo verify", "echo undo", nil)
	c.awaitFile("began")
	c.kill()
	os.WriteFile(c.work+"/restarted", nil, 0o600)
	c.start()
	c.expect("done 0", "verify")
}

func TestFirstStopStartsUndoAndSecondEndsIt(t *testing.T) { // R43
	t.Parallel()
	c := newChange(t)
	c.send("touch began; sleep 1000", "true", "touch undoing; until test -e go; do sleep 0.1; done; touch went; sleep 1000", nil)
	c.awaitFile("began")
	first := time.Now()
	c.stop(first)
	c.awaitFile("undoing")
	c.stop(first) // the plane repeats it
	c.stop(first)
	os.WriteFile(c.work+"/go", nil, 0o600)
	c.awaitFile("went")
	c.stop(first.Add(time.Second))
	c.expect("done undo_failed 143")
}

func TestKillStartsUndo(t *testing.T) { // R43
	t.Parallel()
	c := newChange(t)
	c.send(`echo $FLEET_SESSION >id; mv id session; sleep 1000`, "true", "echo back", nil)
	c.awaitFile("session")
	session, _ := os.ReadFile(c.work + "/session")
	if _, err := c.client().Signal(ctx(t), strings.TrimSpace(string(session)), "TERM"); err != nil {
		t.Fatal(err)
	}
	c.expect("done undone 143", "back")
}

func TestDrainAndRemovedKeyHoldNeitherUndoNorVerification(t *testing.T) { // R47
	t.Parallel()
	c := newChange(t)
	c.send("touch began; sleep 1000", "echo verify", "echo undo", nil)
	c.awaitFile("began")
	c.kill()
	c.killSessionHosts()
	if err := errors.Join(os.WriteFile(filepath.Join(c.data, agentpath.DrainFile), nil, 0o600),
		os.Remove(filepath.Join(c.data, agentpath.OrderSignersFile))); err != nil {
		t.Fatal(err)
	}

	c.start()
	c.expect("done undone 143", "undo", "verify")
}

func TestVersionWithoutPhasesIsRefusedUntilOrderEnds(t *testing.T) { // R47
	t.Parallel()
	c := newChange(t)
	version := strings.Repeat("a", 64)
	dir := filepath.Join(c.data, "versions", version)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := programs.WriteExecutable(dir+"/agentd", []byte("#!/bin/sh\nexit 2\n")); err != nil {
		t.Fatal(err)
	}

	c.send("touch began; until test -e go; do sleep 0.1; done", "true", "true", nil)
	c.awaitFile("began")
	if _, err := c.client().SwitchVersion(ctx(t), wire.UpdateRequest{ArtifactHash: version, AllowBesideSessions: true}); err == nil ||
		!strings.Contains(err.Error(), "a multi-phase order is still in progress") {
		t.Errorf("the rollback returns %v", err)
	}

	os.WriteFile(c.work+"/go", nil, 0o600)
	c.expect("done 0")
}

func (m *machine) signedStop(p *orderPlane, key ssh.Signer, id string, at time.Time) wire.SealedStop {
	m.t.Helper()
	a := m.orderAudienceKey()
	stop := &wire.OrderStop{Schema: wire.SchemaStopText, OrderID: id, Machine: p.Machine, Audience: a.Audience, SignedAt: wire.HashedTime{Time: at}}
	text, err := stop.TextToSign()
	if err != nil {
		m.t.Fatal(err)
	}

	signature, err := artifact.Sign(text, key, wire.NamespaceOrder)
	if err != nil {
		m.t.Fatal(err)
	}

	sealed, err := a.SealStop(stop, text, signature)
	if err != nil {
		m.t.Fatal(err)
	}

	return sealed
}
