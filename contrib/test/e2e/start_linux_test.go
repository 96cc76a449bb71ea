//go:build integration

package e2e

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// guideReader types the commands of the guides, each on its own fresh host, and with the default interval.
type guideReader struct {
	*world
	laptop *lab.Host
	// answers has pairs of texts. Flags stand in for the answers that a reader gives at a terminal.
	answers []string
}

func newGuideReader(t *testing.T) *guideReader {
	w := newWorld(t)
	r := &guideReader{world: w, laptop: w.host(lab.HostSpec{Name: "laptop", Accounts: []lab.Account{{Name: "dana"}, {Name: "mo"}, {Name: "installer"}}})}
	if err := os.CopyFS(r.laptop.Root()+"/opt/fleet", os.DirFS(w.bin)); err != nil {
		t.Fatal(err)
	}
	r.answer(`sudo "`, `SUDO_USER=dana SUDO_UID=$(id -u dana) "`)
	r.answer("--invite-file fleet.invite", "--invite-file fleet.invite --new-team fleet-team")
	return r
}

func (r *guideReader) answer(printed, typed string) { r.answers = append(r.answers, printed, typed) }

// script returns the commands of a section of a guide, with the answers.
func (r *guideReader) script(guide, heading string) string {
	r.t.Helper()
	return strings.NewReplacer(r.answers...).Replace(r.sectionCommands(r.guide(guide), heading))
}

// typesOn runs a script in the account's home directory, or for root in dana's, and returns all output.
func (r *guideReader) typesOn(h *lab.Host, account, script string) string {
	r.t.Helper()
	said := r.sh(h, account, "set -e; cd /home/"+strings.Replace(account, "root", "dana", 1)+"; PATH=/opt/fleet:$PATH; exec 2>&1\n"+script)
	r.t.Logf("%s\n%s", script, said)
	return said
}

// repeatsOn runs the scripts of sectionRuns with typesOn, each after the prelude, and returns the output of the first.
func (r *guideReader) repeatsOn(h *lab.Host, account, prelude, guide, heading string) string {
	r.t.Helper()
	var said []string
	for _, script := range r.sectionRuns(r.guide(guide), heading) {
		said = append(said, r.typesOn(h, account, prelude+strings.NewReplacer(r.answers...).Replace(script)))
	}
	return said[0]
}

// types runs a section with repeatsOn on dana's laptop, and checks that its first output has the wanted texts.
func (r *guideReader) types(guide, heading string, wanted ...string) string {
	r.t.Helper()
	said := r.repeatsOn(r.laptop, "dana", "", guide, heading)
	for _, want := range wanted {
		if !strings.Contains(said, want) {
			r.t.Errorf("the output of %q lacks %q", heading, want)
		}
	}
	return said
}

// carry copies a file from dana's home directory to that of an account.
func (r *guideReader) carry(file string, from, to *lab.Host, account string) {
	r.t.Helper()
	copied := r.dir + "/" + file
	err := os.WriteFile(copied, []byte(r.sh(from, "dana", "cat ~/"+file)), 0o600)
	if err == nil {
		err = to.Put(account, copied, file, 0o600)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// namedServer starts the host fleet.example.org. The laptop knows each host as NAME.example.net.
func (r *guideReader) namedServer(debian13 bool, hosts map[string]*lab.Host) *lab.Host {
	server := r.freshServer(lab.HostSpec{From: append(slices.Sorted(maps.Keys(hosts)), "laptop"), Debian13: debian13})
	for _, h := range append(slices.Collect(maps.Values(hosts)), server, r.laptop) {
		r.sh(h, "root", fmt.Sprintf("echo %s fleet.example.org >>/etc/hosts", server.Addr()))
	}
	for name, h := range hosts {
		r.sh(r.laptop, "root", fmt.Sprintf("echo %s %s.example.net >>/etc/hosts", h.Addr(), name))
	}
	return server
}

// logsIn sets up the server by hand, as in plane.md.
func (r *guideReader) logsIn(hosts map[string]*lab.Host) {
	server := r.namedServer(false, hosts)
	r.repeatsOn(server, "root", "", "plane", "Install as a service")
	r.carry("fleet.invite", server, r.laptop, "dana")
	r.types("plane", "Log in with the invitation")
}

// authorize lets an account of the laptop log in to the same account of a host.
func (r *guideReader) authorize(h *lab.Host, account string) {
	r.sh(h, account, "echo "+quote(r.sh(r.laptop, account, "cat ~/.ssh/id_ed25519.pub"))+" >>~/.ssh/authorized_keys")
}

const newSSHKey = "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519"

func TestStartPageWorks(t *testing.T) {
	t.Parallel()
	r := newGuideReader(t)
	debian13 := lab.HasDebian13(t)
	box := r.host(lab.HostSpec{Name: "box", From: []string{"laptop"}, Debian13: debian13,
		Accounts: []lab.Account{{Name: "dana"}, {Name: "own"}, {Name: "app"}, {Name: "provisioned"}, {Name: "web"}}})
	server := r.namedServer(debian13, map[string]*lab.Host{"box": box})
	r.sh(r.laptop, "dana", newSSHKey)
	r.authorize(box, "dana")
	r.authorize(server, "dana")
	r.allowSudo(server)
	r.answer("dana@box.example.net", "dana@box.example.net --fingerprint "+r.fingerprint(box))
	r.answer("fleet setup", "fleet setup --yes --fingerprint "+r.fingerprint(server))
	r.types("start", "1. Set up the server", "logged in to https://fleet.example.org as dana", "\nOr, if it is behind NAT")
	r.sh(server, "root", "test ! -e /usr/local/bin/planed")
	r.types("start", "3. Add a machine")
	r.types("start", "4. Run a command", "Linux")

	r.followsReadme()
	r.installsUnattended(box)
	r.followsScriptRecipes()
}

func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
