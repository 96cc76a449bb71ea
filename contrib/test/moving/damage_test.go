//go:build integration

package moving_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/damage"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

func (a *agent) damage(name, how string) {
	a.w.t.Helper()
	file := filepath.Join(a.data, name)
	if err := damage.Kinds[how](file, []byte(readFile(a.w.t, file))); err != nil {
		a.w.t.Fatal(err)
	}
}

// blocked waits until the plane shows a blocker with one of the codes and the severity "block", and returns it.
func (a *agent) blocked(codes ...string) (found wire.Blocker) {
	a.w.t.Helper()
	a.w.poll(a.name+" to report "+codes[0], func() error {
		all := a.w.show(a.name).Readiness.Blockers
		for _, found = range all {
			if slices.Contains(codes, found.Code) && found.Blocks() && found.Remedy != "" {
				return nil
			}
		}
		return errorf("it has %+v", all)
	})
	return found
}

// ready waits until the machine has made a check-in since the call, and has no blocker.
func (a *agent) ready() {
	a.w.t.Helper()
	a.checksInAgain()
	a.w.poll(a.name+" to be ready", func() error {
		if r := a.w.show(a.name).Readiness; r.State != wire.Ready {
			return errorf("%+v", r)
		}
		return nil
	})
}

// TestDamagedFileLosesNoMachine damages each file of an agent's directory in each way. A machine whose file has a copy
// must get that file back. In each case, it must check in, and either be ready or name the fault.
func TestDamagedFileLosesNoMachine(t *testing.T) { // R20, R37, R38
	t.Parallel()
	for how := range damage.Kinds {
		t.Run(how, func(t *testing.T) {
			if how == "cut" || how == "empty" {
				tier.BeforeRelease(t)
			}
			t.Parallel()
			testDamagedFiles(t, how)
		})
	}
}

func testDamagedFiles(t *testing.T, how string) {
	w := newWorldOf(t, "planed", withoutBlockers(t, bin), "--mtls-listen", freeAddr(t))
	w.must("planed", "gate", "new", w.root+"/gate")
	w.restart(append(w.args, "--gate-token-file", w.root+"/gate", "--check-interval", "300ms")...)
	a := w.agentForOrders("box")
	w.must("fleet", "rotate", "box", "--kind", "mtls", "--wait", "--timeout", "2m")
	lists := []string{"signers", "order-signers", "limited-signers"}
	for name, flags := range map[string][]string{"orders": {"--orders-only"}, "limited": {"--allow", "uptime"}} {
		newKey(t, w.root+"/"+name)
		args := append([]string{"signers", "add", "--data", a.data, "--runtime", a.run}, flags...)
		if _, errOut, exit := w.run(readFile(t, w.root+"/"+name+".pub"), w.agentd, args...); exit != 0 {
			t.Fatalf("run: got exit %v, stderr %q; want exit 0", exit, errOut)
		}
	}
	a.stop()
	writeText(t, a.data+"/proxy.json", `{"url":"","no_proxy":"example.org"}`)
	writeText(t, a.data+"/service.json", `{"schema":"`+wire.SchemaService+`","scope":"user"}`)
	writeText(t, a.data+"/team-list", `{"team":{"number":7}}`)
	writeText(t, a.data+"/login.json", `{"env":[],"umask":18}`)
	a.launch()
	a.ready()
	a.stop()

	repaired := []string{"credential", "plane.json", "certificate", "installation",
		"proxy.json", "service.json", "login.json", "removed-signers", "team-list", "signing-key"}
	for _, name := range repaired {
		before := readFile(t, a.data+"/"+name)
		a.damage(name, how)
		a.launch()
		a.ready()
		a.stop()
		if readFile(t, a.data+"/"+name) != before && name != "certificate" { // the machine may have renewed its certificate
			t.Errorf("%s was not repaired", name)
		}
	}

	for _, name := range lists {
		before := readFile(t, a.data+"/"+name)
		a.damage(name, how)
		a.launch()
		a.blocked("signers_damaged")
		if now, _ := os.ReadFile(a.data + "/" + name); string(now) == before {
			t.Errorf("%s came back from its copy", name)
		}

		a.stop()
		writeText(t, a.data+"/"+name, before)
		a.launch()
		a.ready()
		a.stop()
	}

	// No other file is needed, so the machine can lose all of them at once.
	for _, entry := range must(os.ReadDir(a.data)) {
		name := entry.Name()
		if entry.Type().IsRegular() && must(entry.Info()).Size() > 0 &&
			!slices.Contains(slices.Concat(repaired, lists, []string{"orders", "orders.note"}), name) {
			a.damage(name, how)
		}
	}

	a.launch()
	a.ready()
	finished := a.submit("before")
	finished.finish()
	finished.ranOnce()
	old := strings.TrimSpace(w.must(w.agentd, "id", "--audience", "--data", a.data, "--runtime", a.run))
	w.must("fleet", "host", "audience", "box", old)
	w.must("fleet", "run", "box", "--", "true") // its result teaches the signing key (R48)
	a.stop()

	a.damage("orders", how)
	a.launch()
	announcement := regexp.MustCompile(`renewed-\S+`).FindString(a.blocked(wire.OrderJournalLost).Remedy)
	_, oldKey, _ := strings.Cut(old, ".")
	w.fails(9, "does not come from this machine", "host", "audience", "box", "renewed-"+oldKey+announcement[strings.LastIndex(announcement, "-"):])
	w.fails(9, "it is not signed by the machine", "host", "audience", "box", must(orderformat.ParseAudienceKey(old)).RenewalAnnouncement())
	w.must("fleet", "host", "audience", "box", announcement)
	w.must("fleet", "run", "box", "--", "true")
	a.stop()
	a.launch()
	a.ready()
}

// TestCopyDoesNotUndoWhatAReleasedAgentDid rolls back to an agent that knows no copies, and lets it rotate the credential.
func TestCopyDoesNotUndoWhatAReleasedAgentDid(t *testing.T) { // R20
	t.Parallel()
	released.Each(t, released.Before(released.Third), func(t *testing.T, release released.Release) {
		w := newWorld(t)
		a := w.agent("box", readFile(t, w.data+"/root.pem"))
		rotate := func() {
			w.must("fleet", "rotate", "box", "--wait", "--timeout", "2m")
			w.poll("the rotation to end on the disk", func() error {
				if _, err := os.Stat(a.data + "/credential.next"); err == nil {
					return errorf("credential.next exists")
				}
				return nil
			})
			a.checksInAgain()
			a.stop()
		}

		rotate()
		w.agentd = release.Need(t).Agentd()
		a.launch()
		rotate()
		a.damage("credential", "empty")
		w.agentd = "agentd"
		a.launch()

		w.poll("agentd to delete the outdated copy", func() error {
			if _, err := os.Stat(a.data + "/credential.copy"); err == nil {
				return errorf("it exists")
			}
			return nil
		})

		if readFile(t, a.data+"/credential") != "" {
			t.Error("the outdated credential is back")
		}
	})
}
