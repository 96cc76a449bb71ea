//go:build integration

package e2e

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// customer is a company that has only fleet's packages and a vendor's files. The host `office` has the people:
// the administrators dana and mo, the job ci, and a script. On the host `site`, dana's account is the machine "box", and that of erin is the
// machine "kiosk", which has no link.
type customer struct {
	*world
	office, site *lab.Host
	guide        string
}

// customerShell defines the assertions of the scripts. `has MACHINE TEXT` waits until fleet show has the text.
const customerShell = `set -ex; cd; exec 2>&1
export FLEET_UPDATES=never
exits() { want=$1; shift; got=0; "$@" >said 2>&1 || got=$?; cat said; [ $got = $want ]; }
has() { until fleet show "$1" | grep -E "$2"; do sleep 0.2; done; }
`

func (c customer) types(account, script string) {
	c.t.Helper()
	c.t.Log(c.sh(c.office, account, customerShell+script))
}

// follows has a user type each script of sectionRuns, with flags in place of a reader's answers.
func (c customer) follows(account, heading string) {
	c.t.Helper()
	answers := strings.NewReplacer("fleet install", "fleet install --fingerprint "+c.fingerprint(c.site), "sudo apt", "# sudo apt",
		"--canary 1", "--canary 1 --test-stay-up 1s")
	for _, script := range c.sectionRuns(c.guide, heading) {
		c.types(account, answers.Replace(script))
	}
}

func newCustomer(t *testing.T) customer {
	w := newWorld(t)
	w.stopPlane()
	c := customer{world: w, guide: readMatching(t, "../../../docs/guides/plugins.md")}
	c.office = w.host(lab.HostSpec{Name: "office", Accounts: []lab.Account{{Name: "dana"}, {Name: "mo"}, {Name: "ci"}, {Name: "script"}}})
	c.site = w.host(lab.HostSpec{Name: "site", From: []string{"office"}, Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}, {Name: "finn"}}})

	server := w.host(lab.HostSpec{Name: "server", From: []string{"office", "site"}})
	for _, h := range []*lab.Host{server, c.office, c.site} {
		w.sh(h, "root", fmt.Sprintf("printf '%s fleet.example.org\n%s box.example.net\n' >>/etc/hosts", server.Addr(), c.site.Addr()))
	}

	(&station{world: w}).make("packages", "COMPRESSION=none", "CLI_PLATFORMS=", "DIST="+c.office.Root()+"/root/dist")
	const install = "set -e; rm -f /var/lib/man-db/auto-update; dpkg -i "
	w.sys("sh", "-c", `mv "$0"/root/dist/fleet-plane_*.deb "$1/opt/"`, c.office.Root(), server.Root())
	w.sh(server, "root", install+`/opt/*.deb
cd /home/dana; SUDO_USER=dana SUDO_UID=$(id -u dana) planed setup --url https://fleet.example.org
runuser -u fleet -- planed status --data /var/lib/fleet | grep -o 'sha256:[0-9a-f]*' | head -1 >pin`)
	w.sys("cp", server.Root()+"/home/dana/fleet.invite", server.Root()+"/home/dana/pin", c.office.Root()+"/opt/")
	c.types("root", install+"dist/fleet_*.deb; install -o dana -m 600 /opt/fleet.invite /home/dana/")
	for _, person := range []string{"dana", "mo", "ci", "script"} {
		key := w.sh(c.office, person, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
		w.sh(c.site, "root", "echo "+quote(key)+" | tee -a /home/dana/.ssh/authorized_keys /home/finn/.ssh/authorized_keys")
	}

	c.types("root", "install -m 644 /home/mo/.ssh/id_ed25519.pub /opt/mo.pub; install -m 644 /home/ci/.ssh/id_ed25519.pub /home/dana/ci.pub")
	c.types("dana", "fleet login --invite-file fleet.invite --new-team fleet-team; fleet team add mo --key /opt/mo.pub --admin --invite mo.invite")
	c.types("root", "install -o mo -m 600 /home/dana/mo.invite /home/mo/")
	c.types("mo", "fleet login --invite-file mo.invite")
	return c
}

// imitateARM64 writes files that have only the header of a build for arm64, where the test runs nothing. Compiling the standard
// library and gRPC for it would take most of the test's time, unless make artifacts has filled the build cache.
const imitateARM64 = `mkdir acme/linux-arm64
for program in acme/linux-amd64/*; do { head -c 18 $program; printf '\267\0%s' $program; } >acme/linux-arm64/${program##*/}; done
`

// getsPlugins does the vendor's part of the guide, and also ships version 1.1.0 of the probe. The module starts with
// fleet's requirements, so that the build needs no network.
func (c customer) getsPlugins() {
	root, _ := filepath.Abs("../../..")
	offline := strings.NewReplacer("/src/fleet", `"$root"`, "go mod init", `cp "$root"/go.* . && go mod edit -module`, "go mod tidy", "",
		"fleet plugin", `env -i HOME="$PWD" "$bin/fleet" plugin`)
	build := offline.Replace(strings.Join(c.sectionRuns(c.guide, "Copy a template"), "\n"))
	if others, _ := filepath.Glob(bin + "/artifacts/fleet-agent-linux-arm64.json"); runtime.GOARCH == "amd64" && len(others) == 0 {
		build = strings.NewReplacer("in amd64 arm64", "in amd64", "tar -czf", imitateARM64+"tar -czf").Replace(build)
	}

	c.sys("sh", "-ec", `cd "$0"; root=$1 bin=$2; export GOPROXY=off`+"\n"+build+`
sed -i s/1.0.0/1.1.0/ fleet-probe-acme/main.go
CGO_ENABLED=0 go build -trimpath -ldflags=-s -o newer/ ./fleet-probe-acme
tar -cf - newer | gzip -1 >acme-1.1.0.tar.gz
cp -r acme acme-*.tar.gz "$3/opt/"`, c.t.TempDir(), root, bin, c.office.Root())
	for _, admin := range []string{"dana", "mo"} {
		c.types(admin, "ln -s /opt/acme-*.tar.gz .")
	}
}

// upgradesFleet installs a package whose agent has the given version.
func (c customer) upgradesFleet(version string) {
	c.sys("cp", "-r", c.otherArtifact(version, c.agentdVersion(version)).dir, c.dir+"/artifact-key.pub", c.office.Root()+"/opt/")
	c.types("root", "version="+version+`
[ -d package ] || dpkg-deb -R dist/fleet_*.deb package
cp /opt/$version/* package/usr/lib/fleet/artifacts/
sed -i "s/^Version:.*/Version: $version/" package/DEBIAN/control
dpkg-deb -Znone -b package fleet.deb; dpkg -i fleet.deb`)
	for _, person := range []string{"dana", "mo", "ci"} {
		c.types(person, "fleet artifact trust /opt/artifact-key.pub")
	}
}

// atKiosk copies a person's bundle to the kiosk, and runs a script there.
func (c customer) atKiosk(person, script string) {
	c.t.Helper()
	c.sys("cp", c.office.Root()+"/home/"+person+"/fleet-join.sh", c.site.Root()+"/opt/")
	c.t.Log(c.sh(c.site, "erin", customerShell+"agentd=$(echo .local/share/fleet-agent/*/current/agentd)\n"+script))
}

// bothHave checks the agent and the plugins of both machines, and that the plugins are at work.
func (c customer) bothHave(agent, probe string) {
	c.t.Helper()
	c.types("dana", fmt.Sprintf(`for m in box kiosk; do
has $m 'agent: +%s'; has $m 'probe-acme %s, service-acme'; fleet probe $m; has $m acme.licence_missing; done`, agent, probe))
	c.sh(c.site, "root", `set -e; for a in dana erin; do grep acme.slice /proc/$(pgrep -u $a -o -x agentd)/cgroup
/home/$a/.local/share/fleet-agent/*/current/fleet-probe-acme describe | grep -F `+probe+"; done")
}

// TestPluginGuideWorks types the commands of docs/guides/plugins.md.
func TestPluginGuideWorks(t *testing.T) { // R3, R4, R40
	t.Parallel()
	c := newCustomer(t)
	c.getsPlugins()
	c.follows("dana", "Put plugins on machines")
	c.types("dana", `fleet admit spare --out adm
fleet admit spare kiosk --out adm --skip-existing
fleet admit spare kiosk --out adm --skip-existing
fleet delete spare`)
	if err := c.site.Put("erin", c.office.Root()+"/home/dana/adm/kiosk.admission", "admission", 0o600); err != nil {
		t.Fatal(err)
	}
	c.sh(c.site, "root", "loginctl enable-linger erin; mkdir /etc/acme")
	c.atKiosk("dana", "sh /opt/fleet-join.sh --admission admission --service-manager acme")
	c.bothHave("", "1.0.0")
	c.colleagueMustSync()
	c.types("dana", "fleet plugin rm --team probe-acme; fleet plugin rm --team service-acme")
	c.colleagueWithoutPluginsChangesNothing()
	c.types("dana", "fleet plugin install --team /opt/acme")

	c.upgradesFleet("900.0.0")
	c.colleagueUpdatesAutomatically()
	c.follows("mo", "Upgrade fleet or a plugin")
	c.bothHave("900.0.0", "1.1.0")
	c.jobFollowsLowerPin()
	c.onlyFlagsDowngradeAndRemove()

	c.scriptCanRunAgain()
	c.types("dana", "fleet uninstall box kiosk --or-order; fleet uninstall box kiosk --or-order --ignore-missing")
	c.nothing(c.site, "root", "pgrep -x agentd; find /home -name 'fleet-agent*.service'")
}

func (c customer) colleagueMustSync() {
	c.types("mo", `refused() { exits 9 fleet "$@"; grep 'fleet plugin sync --yes' said; }
refused install finn@box.example.net --yes --fingerprint `+c.fingerprint(c.site)+`
refused update box --yes
refused update kiosk --or-order
refused artifact bundle
refused image build till
refused admit spare
echo no | script -qec 'fleet artifact bundle' /dev/null | grep 'pinned by dana'
test -z "$(find . -name 'fleet-*-acme*')"`)
	c.nothing(c.site, "root", "find /home/finn -name agentd")
}

func (c customer) colleagueWithoutPluginsChangesNothing() {
	c.types("mo", `fleet plugin install /opt/acme/*/fleet-service-acme
exits 0 fleet install dana@box.example.net --fingerprint `+c.fingerprint(c.site)+`; grep probe-acme said
exits 9 fleet update box --json; grep plugin_kept said
exits 9 fleet update kiosk --or-order --dry-run
fleet artifact bundle`)
	c.atKiosk("mo", "sh /opt/fleet-join.sh")
	c.types("mo", "fleet plugin rm service-acme; fleet artifact bundle")
	c.atKiosk("mo", "exits 9 $agentd update /opt/fleet-join.sh --json; grep plugin_kept said")
	c.bothHave("", "1.0.0")
}

func (c customer) colleagueUpdatesAutomatically() {
	c.types("mo", `connects() {
  fleet mux start; FLEET_UPDATES=on-connect fleet sessions box
  until fleet mux status --json | grep -E '"(skipped|done|held|failed)"' >state; do sleep 0.2; done
  exits 0 fleet mux status --json; fleet mux stop; grep "\"$1\"" state
}
exits 9 fleet plugin sync
connects skipped; grep 'team has pinned' said
echo yes | script -qec 'fleet plugin sync' /dev/null
connects done
has box 900.0.0
fleet rollback box
connects held
fleet update box`)

	c.types("dana", "fleet update box --sign-key /no/key/is/needed")
}

// jobFollowsLowerPin returns to version 1.0.0 over SSH and by an order, without --downgrade-plugin.
func (c customer) jobFollowsLowerPin() {
	c.follows("dana", "Give the job a key")
	c.types("root", "install -o ci -m 600 /home/dana/ci.invite /home/ci/")
	c.types("ci", "fleet login --invite-file ci.invite")
	c.types("dana", "exits 9 fleet plugin install --team /opt/acme; fleet plugin install --team /opt/acme --yes")
	c.follows("ci", "Run the job")
	c.bothHave("900.0.0", "1.0.0")
}

func (c customer) onlyFlagsDowngradeAndRemove() {
	c.types("dana", "fleet plugin install --team acme-1.1.0.tar.gz; fleet artifact bundle")
	c.atKiosk("dana", "sh /opt/fleet-join.sh")
	c.types("dana", `has kiosk 'probe-acme 1.1.0'
fleet plugin rm --team probe-acme
fleet plugin install --team /opt/acme/*/fleet-probe-acme
exits 9 fleet update kiosk --or-order --json; grep plugin_kept said
fleet overview | grep -o 'fleet update kiosk .*--downgrade-plugin probe-acme' >hint
sh hint`)
	c.bothHave("900.0.0", "1.0.0")
	c.types("dana", "exits 9 fleet update box --remove-plugin service-acme")
	c.follows("dana", "Remove a plugin")
	c.types("dana", "has box 'plugins: +service-acme'; has kiosk 'plugins: +service-acme'")
	c.nothing(c.site, "root", "ls /home/*/.local/share/fleet-agent/*/current/ | grep probe-acme")
}

// scriptCanRunAgain installs as a user outside the team, repeats that with an older fleet, and uninstalls twice.
func (c customer) scriptCanRunAgain() {
	const repeated = `fleet login https://fleet.example.org --key installer.key
fleet install --hosts hosts.txt --signers signers.pub`

	c.types("dana", `ssh-keygen -q -t ed25519 -N '' -f installer.key
fleet person add installer --out installer.invite
cat installer.key.pub ~/.ssh/id_ed25519.pub >signers.pub
fleet token add job --scope read --expires 90d --out job.token
exits 9 fleet install finn@box.example.net --token-file job.token; grep 'fleet help install' said`)
	c.types("root", "cd /home/dana; install -o script -m 600 installer.* signers.pub /home/script/")
	c.types("script", "echo finn@box.example.net name=web fingerprint="+c.fingerprint(c.site)+` >hosts.txt
fleet artifact trust /opt/artifact-key.pub
fleet login https://fleet.example.org --ca-pin $(cat /opt/pin) --key installer.key --invite-file installer.invite
`+repeated)
	c.types("script", repeated)
	c.types("root", "dpkg -i dist/fleet_*.deb")
	c.types("script", `exits 0 fleet install --hosts hosts.txt --dry-run; grep -F 900.0.0 said
fleet install --hosts hosts.txt
fleet exec web -- sh -c '"$FLEET_AGENTD" version' | grep -F 900.0.0
fleet uninstall web
exits 5 fleet uninstall web
fleet uninstall web --ignore-missing
fleet uninstall finn@box.example.net --ignore-missing`)
}
