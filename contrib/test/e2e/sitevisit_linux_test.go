//go:build integration

package e2e

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

// TestNoUpgradeNeedsSiteVisit lets a release install its agent, and then upgrades the workstation and the server. With sshd
// turned off, the agent must check in, lose a key, be updated and roll back. The first release has no orders, so it keeps SSH.
func TestNoUpgradeNeedsSiteVisit(t *testing.T) { // R4
	t.Parallel()
	released.Each(t, released.All, testNoUpgradeNeedsSiteVisit)
}

func testNoUpgradeNeedsSiteVisit(t *testing.T, release released.Release) {
	t.Parallel()
	lab.Need(t)
	need := release.Need
	if release == released.Second { // the oldest agent that an order can update
		need = release.NeedInCI
	}
	before := newWorldOf(t, need(t).Bin)
	h := before.host(lab.HostSpec{})
	key, public := before.newKey("leaver")
	signers := before.saveScript("signers", readMatching(t, before.lab.KeyPath()+".pub")+"\n"+public+"\n")
	before.install(h, "dana", "box", "--signers", signers)
	before.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	hasOrders := release != released.First
	if hasOrders {
		before.must("fleet", "order", "submit", "box", "--wait", "--sign-key", key, "--", "true")
		before.sh(h, "root", "systemctl disable --now ssh")
	}

	w := before.upgradePlane()
	if hasOrders {
		use, _ := w.startDepot()
		w.must("fleet", use...)
	}
	w.awaitCheckIn("box")

	atBox := console{w, h, "dana", dataGlob}
	countKey := "grep -cF '" + strings.Fields(public)[1] + "' " + dataGlob + "/signers"
	atBox.types(countKey, 0, "1")
	fingerprint := strings.Fields(w.runScript("ssh-keygen -lf " + key + ".pub").out)[1]
	if !hasOrders { // its agent cannot change its signers either
		w.must("fleet", "update", "box")
	}
	w.must("fleet", "signers", "rm", "box", "--or-order", "--key", fingerprint)
	takesOnlyOwnersOrders := func() {
		t.Helper()
		atBox.types(countKey, 1, "0")
		if hasOrders {
			w.fails(255, "signer_unknown", "order", "submit", "box", "--wait", "--sign-key", key, "--", "true")
			w.must("fleet", "order", "submit", "box", "--wait", "--", "true")
		}
	}
	takesOnlyOwnersOrders()

	update := func() result { return w.run("fleet", "update", "box", "--or-order") }
	if release == released.Second { // it cannot download from a depot
		w.fails(9, "too old", "update", "box", "--or-order")
		update = w.updateFromWebServer
	}
	if r := update(); r.exit != 0 {
		t.Fatalf("the update: %s", r)
	}
	atBox.awaitUpdated("box")
	takesOnlyOwnersOrders()

	if release == released.Second || release == released.Third {
		// fleet now knows the machine's signing key, and these agents cannot sign. The way forward must stay open.
		w.fails(3, "did not sign", "rollback", "box", "--or-order")
		w.runs("box", release.Version)
		t.Logf("the update after the rollback: %s", update())
		atBox.awaitUpdated("box")
	} else {
		w.must("fleet", "rollback", "box", "--or-order")
		w.runs("box", release.Version)
	}
	takesOnlyOwnersOrders()
	if b, warns := w.blockerOf("box", wire.CodeDiskForgets); warns { // this would refuse the next update
		t.Errorf("the plane takes the change of versions for a boot: %+v", b)
	}
}

// updateFromWebServer serves a bundle in the lab, and types the upgrade guide's order that installs it on "box".
func (w *world) updateFromWebServer() result {
	w.t.Helper()
	needs(w.t, "curl")
	file := w.dir + "/fleet-join.sh"
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", file)
	bundle, err := os.ReadFile(file)
	w.check(err)

	listener, err := net.Listen("tcp", net.JoinHostPort(w.lab.PlaneAddr(), "0"))
	w.check(err)
	server := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) { out.Write(bundle) })}
	go server.Serve(listener) // it ends with server.Close
	defer server.Close()

	const start = "fleet order submit box --alone"
	_, rest, found := strings.Cut(readMatching(w.t, "../../../docs/guides/upgrading.md"), "\n"+start)
	if !found {
		w.t.Fatalf("the guide does not have the command %q", start)
	}
	rest, _, _ = strings.Cut(rest, "```")
	fill := strings.NewReplacer("https://files.example.org", "http://"+listener.Addr().String(), "SHA256", fmt.Sprintf("%x", sha256.Sum256(bundle)))
	return w.runScript(start + fill.Replace(rest))
}
