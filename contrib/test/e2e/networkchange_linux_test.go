//go:build integration

package e2e

import (
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/fakeproxy"
	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineSurvivesNetworkChanges(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)

	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "kiosk")
	w.must("fleet", "wait", "kiosk", "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "run", "kiosk", "--", "true")
	w.must("fleet", "host", "unlink", "kiosk")

	via := fakeproxy.Start(t, "http", w.lab.PlaneAddr())
	w.relaysThroughServiceProxy(h, via)
	w.repairsProxyPassword(via)
	w.preparesProxyPassword(h, via)
}

func (w *world) relaysThroughServiceProxy(h *lab.Host, via *fakeproxy.Proxy) {
	if err := w.lab.RefusePorts(w.t.Context(), h, 8443, 8444); err != nil {
		w.t.Fatal(err)
	}
	w.sh(h, "dana", "export XDG_RUNTIME_DIR=/run/user/$(id -u); systemctl --user set-environment HTTPS_PROXY="+via.URL+
		" && systemctl --user restart 'fleet-agent*.service'")

	w.shows("relayed", "exec", "--via-depot", "kiosk", "--", "echo", "relayed")
}

// repairsProxyPassword relies on the machine's open tunnel to the plane, which outlasts the old password.
func (w *world) repairsProxyPassword(via *fakeproxy.Proxy) {
	newURL := via.ChangePassword("winter")
	w.must("fleet", "run", "kiosk", "--detach", "--id", "menu", "--file", w.randomFile("menu"), "--", "test", "-s", "menu")
	w.showsSoon("rejects its credentials", "show", "kiosk")
	w.shows("fleet proxy set kiosk --or-order --repair --proxy-file FILE", "show", "kiosk")

	var said lockedBuffer
	inTurn := w.cmd(w.t.Context(), "fleet", "proxy", "set", "kiosk", "--or-order", "--proxy", "off", "--force")
	inTurn.Stderr = &said
	if err := inTurn.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.screen(&said, "again with --repair")

	r := w.input(newURL, "fleet", "proxy", "set", "kiosk", "--or-order", "--repair", "--proxy-file", "-")
	if r.exit != 0 || !strings.Contains(r.err, "cancelled the earlier proxy change") {
		w.t.Fatalf("got %s, want a repair that cancels the waiting change", r)
	}
	if inTurn.Wait() == nil {
		w.t.Errorf("the earlier change ran after the repair: %s", said.String())
	}
	w.must("fleet", "order", "wait", "menu")
}

// preparesProxyPassword sends changes through the last open tunnel, and then restarts the agent with only the next
// setting to rely on.
func (w *world) preparesProxyPassword(h *lab.Host, via *fakeproxy.Proxy) {
	set := func(url string, flags ...string) {
		args := append([]string{"proxy", "set", "kiosk", "--or-order", "--proxy-file", "-"}, flags...)
		if r := w.input(url, "fleet", args...); r.exit != 0 {
			w.t.Fatalf("got %s, want exit 0", r)
		}
	}
	const agentd = dataGlob + "/current/agentd"

	w.awaitCheckIn("kiosk")
	spring := via.ChangePassword("spring")
	summer := strings.Replace(spring, "spring", "summer", 1)
	_, colleague := w.newKey("mo")
	w.sh(h, "dana", "echo "+quote(colleague)+" | "+agentd+" signers add")
	w.sh(h, "dana", "echo "+quote(summer)+" | "+agentd+" proxy set --next --proxy-file - | grep 'next setting'")
	w.awaitCheckIn("kiosk")
	w.showsSoon("rejects its credentials", "show", "kiosk")

	set(spring, "--repair")
	w.nothing(h, "dana", agentd+" proxy show | grep 'next setting'")
	w.awaitNoBlocker("kiosk", wire.CodeDepotBlocked)

	set(summer, "--next")
	w.install(h, "dana", "kiosk", "--proxy-file", w.saveScript("proxy.url", spring)) // a repeated install keeps it
	via.ChangePassword("summer")
	w.sh(h, "root", "systemctl restart user@$(id -u dana)")
	w.nothing(h, "dana", "grep -L summer "+dataGlob+"/proxy.json")
	w.prints("back", "run", "kiosk", "--", "echo", "back")
}

func TestMachineWorksBehindNarrowPath(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)

	h := w.host(lab.HostSpec{})
	if err := w.lab.NarrowPath(t.Context(), h, 1280); err != nil {
		t.Fatal(err)
	}
	w.install(h, "dana", "kiosk")
	w.must("fleet", "run", "kiosk", "--", "true")
	w.must("fleet", "host", "unlink", "kiosk")

	file := w.randomFile("menu")
	want, err := os.ReadFile(file)
	if got := w.must("fleet", "run", "kiosk", "--file", file, "--", "cat", "menu"); err != nil || got != string(want) {
		t.Errorf("got %d bytes back and error %v, want the file's %d bytes", len(got), err, len(want))
	}
}

// randomFile writes a file that needs many packets, even if it is compressed.
func (w *world) randomFile(name string) string {
	var content []byte
	for range 4000 {
		content = append(content, rand.Text()+"\n"...)
	}

	path := w.dir + "/" + name
	if err := os.WriteFile(path, content, 0o600); err != nil {
		w.t.Fatal(err)
	}
	return path
}
