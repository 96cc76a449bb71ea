//go:build integration

package e2e

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

// TestTeamWorksAcrossVersions lets a release write a chain of lists, an invitation, an image, a release and the record
// of a batch, and start an order with phases. The programs of this tree go on with all of them. They do so beside the
// latest release's client, and also change places with that release.
func TestTeamWorksAcrossVersions(t *testing.T) { // R7, R47, R49, R51, R52, R53
	t.Parallel()
	released.Each(t, released.Since(released.Fourth), func(t *testing.T, release released.Release) {
		t.Parallel()
		lab.Need(t)
		old := release.Need(t).Bin
		t.Run("up", func(t *testing.T) { testTeamChangesPrograms(t, old, bin, release) })
		if release == released.Latest {
			t.Run("down", func(t *testing.T) { testTeamChangesPrograms(t, bin, old, release) })
		}
	})
}

// TestReleasedWorkstationKeepsPins lets the latest release remove the administrator who pinned a plugin, and then upgrades that
// workstation.
func TestReleasedWorkstationKeepsPins(t *testing.T) { // R40
	t.Parallel()
	w := newWorld(t)
	old := w.withPrograms(released.Latest.Need(t).Bin)
	mo := w.newComputer("mo")
	use, _ := w.startDepot()
	old.must("fleet", use...)
	old.must("fleet", "team", "init", w.dir+"/team")
	old.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--admin", "--invite", w.dir+"/mo.invite")
	mo.must("fleet", "login", "--invite-file", w.dir+"/mo.invite")

	const probe = `#!/bin/sh
echo '{"schema":"fleet.plugin/v1","kind":"probe","name":"acme","version":"1.0.0","protocols":["fleet.probe.v1"]}'`
	w.check(os.WriteFile(w.dir+"/fleet-probe-acme", []byte(probe), 0o600))
	mo.must("fleet", "plugin", "install", "--team", w.dir+"/fleet-probe-acme")

	old.must("fleet", "team", "rm", "mo")
	if ignored := (&computer{world: old}).status().Ignored; len(ignored) > 0 {
		t.Errorf("the release ignores %v", ignored)
	}
	if said := w.must("fleet", "plugin", "sync", "--yes"); !strings.Contains(said, "fleet-probe-acme 1.0.0 installed") {
		t.Errorf("after the upgrade, sync printed %q, want the pinned plugin", said)
	}
}

// changingTeam has the machine web and an image. Both keep the agent of `before`, unless it is too old.
type changingTeam struct {
	*upgrade
	release released.Release
	image   *lab.Host
	old     *world // starts the team, because it refuses one that this tree has started
}

func testTeamChangesPrograms(t *testing.T, from, to string, release released.Release) {
	t.Parallel()
	old := release.Need(t).Bin
	before := newWorldOf(t, from)
	before.env = append(before.env, "FLEET_UPDATES=never")
	team := changingTeam{upgrade: &upgrade{before: before, now: before.withPrograms(to)}, old: before.withPrograms(old), release: release}
	mo := team.now.newComputer("mo")

	team.writesEverything(mo)
	team.change(team.before, team.now)
	mo.must("fleet", "team", "use", before.dir+"/team", "--invite-file", before.dir+"/mo.invite")
	if got, want := mo.status(), (&computer{world: before}).status(); got.Pin != want.Pin || len(got.Ignored) > 0 {
		t.Errorf("the colleague has %+v, and the first member %+v", got, want)
	}
	team.now.must("fleet", "team", "save") // hands the team's key to mo
	team.endsOrderWithPhases(mo)
	team.updatesOldAgent(console{team.now, team.h, "dana", dataGlob}, "web")
	team.retriesFromRecord(mo)
	var ada *computer
	if from == old && release == released.Fourth { // later releases start an upgraded team, which releases need
		ada = team.leavesGit()
	}
	team.admitsCopy(mo)
	team.publishes(mo.world, "v2")
	team.publishes(team.firstMember(), "v3")
	mo.must("fleet", "release", "back", "till")
	team.awaitVersion("v2", team.h, team.image)
	team.removesColleague()
	if ada != nil {
		team.publishes(ada.updated().world, "v4")
		team.now.must("fleet", "team", "rm", "ada")
	}
}

// firstMember returns the first member's computer, which keeps its fleet if that may be used beside the other version.
func (team *changingTeam) firstMember() *world {
	if team.release == released.Latest {
		return team.before
	}
	return team.now
}

// updatesOldAgent updates a machine if the release's agent is too old, and reports whether it was.
func (team *changingTeam) updatesOldAgent(on console, machine string) bool {
	if !team.release.IsAgentTooOld() {
		return false
	}
	on.awaitCheckIn(machine)
	on.must("fleet", "update", machine, "--or-order")
	on.awaitUpdated(machine)
	return true
}

func (team *changingTeam) writesEverything(mo *computer) {
	w := team.before
	team.h = w.host(lab.HostSpec{})
	team.image = w.host(lab.HostSpec{Name: "image"})
	w.install(team.h, "dana", "web")
	use, stop := w.startDepot()
	team.stopDepot = stop
	w.must("fleet", use...)
	team.old.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "label", "web", "role=kiosk")

	w.must("fleet", "artifact", "bundle", "--image", "kiosk", "--arch", runtime.GOARCH, "--out", w.dir+"/image.sh")
	if err := team.image.Put("root", w.dir+"/image.sh", "/opt/fleet-join.sh", 0o600); err != nil {
		w.t.Fatal(err)
	}
	w.sh(team.image, "root", "sh /opt/fleet-join.sh --at-boot --serial-command 'echo SN-1' 2>&1")

	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	w.must("fleet", "team", "sync")
	w.must("fleet", "host", "unlink", "web") // so everything travels by order
	w.must("fleet", team.publishing("v1")...)
	w.fails(1, "", "run", "web", "--id", "menu", "--file", w.saveScript("menu", "tea\n"), "--", "sh", "-c", "test -e ~/open && cp menu ~/menu")
	w.must("fleet", "run", "web", "--id", "change", "--detach", "--undo", w.saveScript("back.sh", "touch ~/undone"),
		"--", "sh", "-c", "until [ -e ~/go ]; do sleep 0.1; done; exit 7")
	w.awaitPhase("change", wire.PhaseScript)
}

// publishing returns the command that publishes a version, whose name lands in /var/tmp/till.
func (team *changingTeam) publishing(version string) []string {
	w := team.before
	return []string{"run", "-l", "role=kiosk", "--release", "till=" + version, "--file", w.saveScript("till", version+"\n"),
		"--script", w.saveScript("deploy.sh", "cp till /var/tmp/till"), "--verify", w.saveScript("healthy.sh", "test -s /var/tmp/till")}
}

func (team *changingTeam) publishes(on *world, version string) {
	on.t.Helper()
	on.must("fleet", team.publishing(version)...)
	team.awaitVersion(version, team.h, team.image)
}

func (team *changingTeam) awaitVersion(version string, hosts ...*lab.Host) {
	team.now.t.Helper()
	for _, h := range hosts {
		team.now.nothing(h, "root", "grep -qsx "+version+" /var/tmp/till || echo not "+version)
	}
}

func (team *changingTeam) endsOrderWithPhases(mo *computer) {
	mo.sh(team.h, "dana", "touch ~/go")
	mo.fails(7, "", "order", "wait", "change", "--timeout", longTimeout)
	if o := mo.order("web/change"); o.Code != wire.OrderUndone {
		mo.t.Errorf("the plane has %+v", o)
	}
	mo.sh(team.h, "dana", "test -e ~/undone")
}

func (team *changingTeam) retriesFromRecord(mo *computer) {
	mo.sh(team.h, "dana", "touch ~/open")
	mo.must("fleet", "order", "retry", "menu", "--wait")
	mo.sh(team.h, "dana", "grep -qx tea ~/menu")
}

func (team *changingTeam) admitsCopy(mo *computer) {
	w := imageWorld{world: mo.world}
	w.boot(team.image)
	w.awaitWaiting("SN-1")
	w.approves("--from", w.file("devices.csv", "serial,name,label.role\nSN-1,copy,kiosk\n"))
	if team.updatesOldAgent(console{mo.world, team.image, "root", rootDataDir}, "copy") {
		mo.must("fleet", "release", "sync", "till")
	}
	team.awaitVersion("v1", team.image)
	w.awaitSigner(team.image, "mo")
}

// removesColleague writes a further list, which both agents and the other client must follow.
func (team *changingTeam) removesColleague() {
	w := team.now
	w.must("fleet", "team", "rm", "mo")
	key := strings.Fields(w.readFile("mo/.ssh/id_ed25519.pub"))[1]
	w.nothing(team.h, "dana", "grep -F '"+key+"' "+dataGlob+"/signers")
	w.nothing(team.image, "root", "grep -F '"+key+"' "+rootDataDir+"/signers")
	team.firstMember().must("fleet", "run", "--all", "--", "true")
}

// leavesGit upgrades the team. It returns a member who still has the released client.
func (team *changingTeam) leavesGit() *computer {
	w := team.now
	dir := w.dir + "/team"
	ada := team.old.newComputer("ada")
	w.must("fleet", "team", "add", "ada", "--key", ada.key+".pub", "--invite", w.dir+"/ada.invite")
	ada.must("fleet", "team", "use", dir, "--invite-file", w.dir+"/ada.invite")
	w.must("fleet", "team", "upgrade", "--yes")
	return ada
}
