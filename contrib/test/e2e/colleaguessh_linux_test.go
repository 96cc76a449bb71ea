//go:build integration

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestColleaguesSSHCausesNoProblem has an agent in dana's account, which mo and a job cannot log in to at first.
func TestColleaguesSSHCausesNoProblem(t *testing.T) { // R2, R50
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}, Also: []lab.Server{{Port: 2222}}})
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	route := func(jump string) string {
		return w.saveScript("config", fmt.Sprintf("User dana\nHostName %s\nIdentityFile %s\nHost web\nProxyJump %s\n", h.Addr(), w.lab.KeyPath(), jump))
	}
	w.must("fleet", "install", "web", "-F", route("none"), "--fingerprint", w.fingerprint(h), "--label", "role=web")
	w.must("fleet", "wait", "web", "--for", "ready", "--timeout", longTimeout)
	ci := w.newJob("ci", "--allow", "id")
	mo := w.newComputer("mo")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	mo.must("fleet", "login", "--invite-file", w.dir+"/mo.invite", "--key", mo.key)

	for range 3 {
		ci.must("fleet", "run", "web", "--", "id")
		mo.must("fleet", "run", "web", "--", "id")
	}
	if log := w.sh(h, "root", "journalctl --sync; journalctl -u ssh -o cat"); strings.Count(log, "authenticating user") > 1 {
		t.Errorf("more than one login has failed: %s", log)
	}
	relay := mo.atTerminal("exec", "web", "--", "id")
	w.screen(&relay.screen, "SSH refused your login")
	w.screen(&relay.screen, "(dana)")
	direct := mo.atTerminal("exec", "web", "--or-depot=false", "--", "id")
	if exit := <-direct.exit; exit != 255 || strings.Contains(direct.screen.String(), "through the depot instead") {
		t.Errorf("--or-depot=false did not retry SSH: exit %d: %s", exit, direct.screen.String())
	}
	if table := w.must("fleet", "sessions", "web", "--since", "1h"); !regexp.MustCompile(` mo +session .* id\n`).MatchString(table) {
		t.Errorf("the record lacks the person of the meeting:\n%s", table)
	}
	w.meetsNobodyAfterWrongHostKey(h)

	w.must("fleet", "team", "sync", "--yes", "--authorized-keys")
	route("erin@bastion")
	w.fails(255, "fleet trust --all --trust unchanged", "exec", "web", "--", "true")
	w.must("fleet", "trust", "--all", "--trust", "unchanged")

	w.endPlane(syscall.SIGKILL)
	for _, selector := range []string{"--all", "w*", "--selector=role=web"} {
		w.shows("the plane is unreachable\nweb: on", "exec", selector, "--", "echo", "on")
	}
	w.startPlane()

	w.must("fleet", "run", "web", "--detach", "--alone", "--", "sh", "-c", "touch began; until [ -e go ]; do sleep 0.1; done")
	w.nothing(h, "dana", "test -e began || echo waiting")
	w.fails(255, "fleet shell web", "exec", "web", "--", "true")
	w.answers("the machine may reboot", "touch go; exit", 0, "shell", "web")

	w.movesLinkUnderColleague(h, mo.world)

	w.removesTeamKeys(h, mo)
}

// removesTeamKeys uninstalls the machine, whose authorized_keys has the keys of the user and of mo.
func (w *world) removesTeamKeys(h *lab.Host, mo *computer) {
	const keysOfMo = "grep ' mo$' .ssh/authorized_keys"
	const other = ".local/share/fleet-agent/other"
	again := slices.Concat([]string{"uninstall", "--ignore-missing", "--accept-lost-work"}, w.dest(h, "dana"), []string{"-p", "2222"})
	w.sh(h, "dana", "cp .ssh/authorized_keys all; sed -i '/ mo$/d' .ssh/authorized_keys")
	mo.fails(9, "could lock everyone out", again...) // like a job, mo logs in with a key that is not the team's

	w.sh(h, "dana", "cp all .ssh/authorized_keys; mkdir "+other+"; touch "+other+"/installation")
	w.fails(0, other+" maintains them", "uninstall", "web", "--accept-lost-work")
	w.sh(h, "dana", keysOfMo+" && rm -r "+other)

	w.fails(0, "keys of mo; to remove them: fleet uninstall", append(again, "--remove-keys=false")...)
	w.shows("removed the keys of mo", again...)
	w.nothing(h, "dana", keysOfMo)
	w.sh(h, "dana", "[ $(grep -c ^ssh- .ssh/authorized_keys) = $(($(grep -c ^ssh- all) - 1)) ]")
}

// meetsNobodyAfterWrongHostKey gives the host another key for a moment. sshd reads its keys for each connection.
func (w *world) meetsNobodyAfterWrongHostKey(h *lab.Host) {
	const key = "ssh_host_ed25519_key"
	w.sh(h, "root", "cd /etc/ssh; mkdir kept; mv "+key+"* kept; ssh-keygen -q -t ed25519 -N '' -f "+key)
	at := w.atTerminal("--no-mux", "exec", "web", "--", "true")
	exit := <-at.exit
	if screen := at.screen.String(); exit != 255 || !strings.Contains(screen, "host key") || strings.Contains(screen, "depot") {
		w.t.Errorf("exit %d after a wrong host key: %s", exit, screen)
	}
	w.sh(h, "root", "mv /etc/ssh/kept/* /etc/ssh")
}

// movesLinkUnderColleague moves the machine to the port 2222. The colleague uses only a command that does not fetch first.
func (w *world) movesLinkUnderColleague(h *lab.Host, colleague *world) {
	way := append(w.dest(h, "dana"), "-p", "2222")
	w.must("fleet", slices.Concat([]string{"trust", "--fingerprint", w.fingerprint(h)}, way)...)
	w.must("fleet", slices.Concat([]string{"host", "link", "web"}, way)...)
	w.sh(h, "root", "systemctl stop ssh; mkdir -p /run/sshd") // the other sshd needs that directory too
	command := []string{"--no-mux", "exec", "-l", "role=web", "--", "true"}
	colleague.fails(3, "if fleet could not connect to one, try again", command...)
	colleague.must("fleet", command...)
}
