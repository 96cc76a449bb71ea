//go:build integration

package e2e

import (
	"encoding/json"
	"net"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// secondPlane starts another plane in the lab, with an operator of its own.
func (w *world) secondPlane() *world { return w.secondPlaneAt("8444") }

func (w *world) secondPlaneAt(port string) *world {
	w.t.Helper()
	o, listen, data := *w, net.JoinHostPort(w.lab.PlaneAddr(), port), w.dir+"/second"
	o.url, o.env = "https://"+listen, append(w.env[:len(w.env):len(w.env)], "XDG_STATE_HOME="+data+"-state")

	var p wire.PlaneInitResult
	if err := json.Unmarshal([]byte(o.must("planed", "init", "--data", data, "--url", o.url, "--owner", "dana", "--json")), &p); err != nil {
		w.t.Fatal(err)
	}

	o.args = []string{"serve", "--data", data, "--listen", listen, "--test-floor", "200ms", "--check-interval", "500ms"}
	o.startPlane()
	w.t.Cleanup(o.stopPlane)

	o.must("fleet", "login", o.url, "--ca-pin", p.CAPin, "--invite-file", p.InviteFile, "--key", w.lab.KeyPath())
	return &o
}

// answers runs fleet at a terminal, and answers its question.
func (w *world) answers(question, answer string, exit int, args ...string) {
	w.t.Helper()
	a := w.atTerminal(args...)
	w.screen(&a.screen, question)
	if _, err := a.keys.Write([]byte(answer + "\n")); err != nil {
		w.t.Fatal(err)
	}
	if got := <-a.exit; got != exit {
		w.t.Fatalf("exit %d, want %d: %s", got, exit, a.screen.String())
	}
}

func (w *world) hasMachines(n int) {
	w.t.Helper()
	if got := len(w.machines()); got != n {
		w.t.Fatalf("the plane has %d machines, want %d", got, n)
	}
}

func TestMachineIsReplacedMovedAndRemoved(t *testing.T) { // R6
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	const wipe = "systemctl --user stop fleet-agent; rm -rf ~/.local/share/fleet-agent ~/.config/systemd"
	install, replace := w.installArgs(h, "dana", "box"), w.installArgs(h, "dana", "box", "--replace")
	uninstall := append([]string{"uninstall"}, w.dest(h, "dana")...)

	old := w.install(h, "dana", "box", "--label", "role=web").Machine.ID
	w.sh(h, "dana", wipe)
	w.fails(0, old+" is also named box (account dana at dana@"+h.Addr(), install...)
	w.fails(0, "is also named box", "transfer", old, "--to", "dana")
	w.answers("Delete that machine", "no", 0, install...)
	w.hasMachines(2)
	_, hint, _ := strings.Cut(w.run("fleet", install...).err, "name and labels: fleet ")
	hint, _, _ = strings.Cut(hint, "\n")
	w.fails(0, "deleted the old machine "+old, strings.Fields(hint)...)
	w.shows("box", "ls", "-l", "role=web")
	w.fails(9, "nothing was removed", append(uninstall, "--only-id", old)...)
	w.sh(h, "dana", wipe)
	w.answers("Delete that machine", "yes", 0, install...)
	w.hasMachines(1)

	old = w.show("box").ID
	w.sh(h, "dana", wipe)
	w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
	at := w.atTerminal(append([]string{"install", "--replace"}, w.dest(h, "dana")...)...)
	for _, question := range []string{"keeps the name box", "Delete that machine"} {
		w.screen(&at.screen, question)
		at.keys.Write([]byte("yes\n"))
	}
	if exit := <-at.exit; exit != 0 || !strings.Contains(at.screen.String(), "deleted the old machine "+old) {
		t.Fatalf("exit %d: %s", exit, at.screen.String())
	}
	w.shows("box", "ls", "-l", "role=web")

	w.must("fleet", "workspace", "create", "box", "work")
	second := w.secondPlane()
	second.fails(9, "--replace", install...)
	second.answers("Move it to "+second.url, "no", 9, replace...)
	second.hasMachines(0)
	second.answers("Move it to "+second.url, "yes", 0, replace...)
	second.must("fleet", "exec", "-w", "work", "box", "--", "true")
	w.must("fleet", replace...) // the first plane still has the old record
	w.hasMachines(1)

	w.fails(0, "fleet "+strings.Join(uninstall, " "), "delete", "box")
	w.fails(2, "a single HOST", append(uninstall, "--dry-run")...)
	w.fails(5, "no agent is installed", append(uninstall, "--scope", "system")...)
	w.fails(9, "1 workspace", uninstall...)
	w.stopPlane()
	w.must("fleet", append(uninstall, "--accept-lost-work")...)
	w.nothing(h, "dana", "find ~ -name 'fleet-agent*'; pgrep agentd")
}
