//go:build integration

package moving_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

const waitsAtDepot = "waiting at the depot"

// serveDepot runs this depotd at an address, and makes fleet use it.
func (w *world) serveDepot(depotd, addr string) *process {
	log := new(programs.Output)
	depot := run(w.t, log, w.env, depotd, "serve", "--data", w.root+"/depot", "--listen", addr, "--url", "https://"+addr, "--signers", w.key+".pub")
	w.t.Cleanup(func() { depot.end(syscall.SIGKILL) })

	w.poll("the depot", func() error {
		_, use, found := strings.Cut(log.String(), "  fleet ")
		if !found {
			return errorf("it has printed %q", log.String())
		}
		w.must("fleet", strings.Fields(use)...)
		return nil
	})
	return depot
}

func (a *agent) awaitBells(count int) {
	a.w.t.Helper()
	a.w.poll("the bell", func() error {
		log, _ := os.ReadFile(a.data + "/log/agentd.log")
		if got := strings.Count(string(log), waitsAtDepot); got < count {
			return errorf("the agent has connected %d times", got)
		}
		return nil
	})
}

// admitBystanders returns ten machines that never check in. An order to them and one more makes no machine poll.
func (w *world) admitBystanders(audience string) (names []string) {
	client := w.client()
	for i := range 10 {
		name := fmt.Sprint("spare", i)
		request := wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: secret.New("").Digest().Hex(), MachineName: name}
		if _, err := client.Admit(w.t.Context(), request); err != nil {
			w.t.Fatal(err)
		}
		w.must("fleet", "host", "audience", name, audience)
		names = append(names, name)
	}
	return names
}

func TestRingStartsOrderBetweenCheckIns(t *testing.T) { // R64
	t.Parallel()
	w := newWorldOf(t, "planed", withoutBlockers(t, bin))
	w.serveDepot("depotd", freeAddr(t))
	box := w.readyForOrders("box")
	machines := append(w.admitBystanders(strings.TrimSpace(w.must(w.agentd, "id", "--audience", "--data", box.data, "--runtime", box.run))), "box")

	orders := 0
	submitAndWait := func() {
		orders++
		id := fmt.Sprint("order", orders)
		w.must("fleet", slices.Concat([]string{"order", "submit"}, machines, []string{"--id", id, "--", "true"})...)
		w.must("fleet", "order", "wait", "box/"+id, "--timeout", "3m")
	}
	submitAndWait()
	box.awaitBells(1)

	// The agent restarts with its stored ticket.
	box.stop()
	w.plane.end(syscall.SIGTERM)
	w.args[slices.Index(w.args, "--check-interval")+1] = "50s"
	w.serve()
	box.start()
	box.awaitBells(2)

	w.poll("an order without a check-in", func() error {
		before := w.show("box").LastCheck.Time
		submitAndWait()
		if !w.show("box").LastCheck.Equal(before) {
			return errorf("the machine checked in during order %d", orders)
		}
		return nil
	})
}

func TestBellsBesideReleasedPrograms(t *testing.T) { // R64
	t.Parallel()
	old := released.Latest.Need(t)
	w := newWorldOf(t, "planed", withoutBlockers(t, old.AgentDir))
	w.readyForOrders("released")
	w.agentd = withoutBlockers(t, bin)
	box := w.readyForOrders("box")

	runs := func(fleet string) {
		t.Helper()
		out, errOut, exit := w.run("", fleet, "run", "box", "released", "--", "echo", "hello")
		if exit != 0 || strings.Count(out, "hello") != 2 || strings.Contains(errOut, "depot") {
			t.Fatalf("%s: exit %d: %s%s", fleet, exit, out, errOut)
		}
	}

	addr := freeAddr(t)
	depot := w.serveDepot(old.Bin+"/depotd", addr)
	runs("fleet")

	depot.end(syscall.SIGTERM)
	w.serveDepot("depotd", addr)
	runs(old.Fleet())
	box.awaitBells(1)
	runs("fleet")
}
