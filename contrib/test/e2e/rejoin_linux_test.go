//go:build integration

package e2e

import (
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
)

// TestJoinOnHostWithHistory enrolls and installs where an earlier plane, installation or
// administrator has left something behind.
func TestJoinOnHostWithHistory(t *testing.T) { // R6, R29
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	root := console{w, h, "root", "/var/lib/fleet-agent/root"}
	root.joins("box", "")
	root.types("stat -c %a /var/lib/fleet-agent", 0, "755")

	// Replace the plane with a new one at the same URL. The machine then needs --replace to join.
	w.stopPlane()
	w = w.secondPlaneAt("8443")
	root.world = w
	root.gets("fleet-join.sh", signedBuild{})
	root.types("sh fleet-join.sh", 9, "--replace")
	root.joins("box", "--replace")

	// Enroll under a user ID that has no line in /etc/passwd.
	const nameless = "cd /home/np; setpriv --reuid 54321 --regid 0 --clear-groups env -i PATH=/usr/bin:/bin HOME=/home/np "
	root.types("install -d -o 54321 /home/np; mv fleet-join.sh /home/np; echo '"+nameless+"sh fleet-join.sh --jsonl' >fleet-join.sh", 0, "")
	code, done := root.asksToJoin("")
	w.must("fleet", "approve", code, "--yes", "--name", "nameless")
	if err := <-done; err != nil {
		t.Fatalf("unexpected error: %v, %s", err, w.sh(h, "root", "cat ~/enroll.err"))
	}
	root.types(nameless+".local/share/fleet-agent/*/current/agentd uninstall", 0, "fleet delete")

	// Root owns dana's ~/.config, so an install in user scope is refused, and dana uses system scope.
	dana := console{w, h, "dana", dataGlob}
	dana.gets("fleet-join.sh", signedBuild{})
	root.types("mkdir /home/dana/.config; echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana", 0, "")
	dana.types("sh fleet-join.sh", 9, "sudo chown dana /home/dana/.config")
	w.install(h, "dana", "system", "--scope", "system")
	dana.types("sh fleet-join.sh", 9, "already has an agent in system scope")
	w.must("fleet", "stop", "system")
	w.must("fleet", "start", "system")
	w.must("fleet", "stop", "system")
	// The record of an older version has no start command, so agentd asks the plugin.
	w.sh(h, "dana", `sed -i 's/"start":/"unused":/' /var/lib/fleet-agent/dana/service.json`)
	root.types("rm /etc/sudoers.d/dana", 0, "")
	// fleet stop returns before the agent has exited, and an agent that still runs could be started without sudo.
	w.nothing(h, "root", "systemctl is-active fleet-agent@dana | grep -vx inactive")
	w.fails(1, "sudo systemctl start fleet-agent@dana.service", "start", "system")
	w.sh(h, "dana", "test -e /var/lib/fleet-agent/dana/latch") // a failed start leaves the agent stopped

	// If the data directory of a running agent was deleted, a new install ends that agent, so that only the new one
	// runs.
	w.install(h, "erin", "wiped", "--service-manager", "plain")
	// rm fails if the running agent creates a file in a directory that rm has just emptied.
	w.sh(h, "erin", "for try in 1 2 3 4 5; do rm -rf ~/.local && exit; done; exit 1")
	w.install(h, "erin", "anew", "--service-manager", "plain", "--replace")
	w.nothing(h, "erin", "ps -u erin -o args= | grep '[a]gentd run' | sed 1d")
	w.must("fleet", "exec", "anew", "--", "true")
	w.must("fleet", "uninstall", "anew")
	w.nothing(h, "erin", "ps -u erin -o args= | grep -e '[a]gentd run' -e '[s]upervise'")
}
