//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// TestReleasedTeamIsUpgraded lets a release start a team. The programs of this tree upgrade it, and then join a fork.
func TestReleasedTeamIsUpgraded(t *testing.T) { // R46, R49
	t.Parallel()
	withoutChains := []released.Release{released.Third}
	released.Each(t, withoutChains, func(t *testing.T, release released.Release) {
		lab.Need(t)
		before := newWorldOf(t, release.Need(t).Bin)
		before.env = append(before.env, "FLEET_UPDATES=never")
		h := before.host(lab.HostSpec{})
		before.install(h, "dana", "web")
		oldDana := &computer{world: before, key: before.lab.KeyPath(), checkout: before.dir + "/home/team"}
		oldAda := before.newComputer("ada")
		oldDana.startsTeamWith(oldAda)

		dana := oldDana.updated()
		ada := oldAda.updated()
		before.stopPlane()
		dana.startPlane()
		t.Cleanup(dana.stopPlane)
		if out := dana.must("fleet", "team", "status"); !strings.Contains(out, "fleet team upgrade") {
			t.Errorf("the status does not recommend the upgrade: %s", out)
		}
		if r := dana.run("fleet", "team", "upgrade"); r.exit != 0 || !strings.Contains(r.err, "the machine web (dana@") {
			t.Fatalf("the upgrade does not show what it takes over: %s", r)
		}
		dana.push()
		if r := dana.run("fleet", "team", "status"); !strings.Contains(r.out, "web") {
			t.Errorf("the status does not name the machine with the older agent: %s", r)
		}

		oldAda.pull()
		oldAda.fails(9, "cannot change the team's directory", "team", "add", "dana", "--admin=false")
		dana.must("fleet", "update", "web")
		ada.prints("dana", "exec", "web", "--", "id", "-un")
		if s := ada.status(); s.Pin != dana.status().Pin || len(s.Ignored) > 0 {
			t.Errorf("the colleague has not followed the upgrade: %+v", s)
		}
		dana.joinsForkWith(ada, h)
	})
}

// updated returns the same computer with the programs of this tree.
func (c *computer) updated() *computer {
	return &computer{world: c.withPrograms(bin), key: c.key, checkout: c.checkout}
}

// startsTeamWith makes ada a second administrator, with the commands that a release has.
func (c *computer) startsTeamWith(ada *computer) {
	c.git("init", "-q", "--bare", c.dir+"/team.git")
	c.clone()
	c.must("fleet", "team", "init", c.checkout)
	c.must("fleet", "team", "add", "ada", "--key", ada.key+".pub", "--admin")
	c.must("fleet", "team", "sync", "--authorized-keys")
	c.must("fleet", "person", "add", "ada", "--role", "operator", "--out", c.dir+"/ada.invite")
	c.push()
	ada.clone()
	ada.must("fleet", "team", "use", ada.checkout, "--team-admin", c.status().Admin, "--invite-file", c.dir+"/ada.invite", "-i", ada.key)
	ada.push()
	c.pull()
}

// joinsForkWith limits mo, while ada adds zed.
func (c *computer) joinsForkWith(ada *computer, h *lab.Host) {
	mo, _ := c.newKey("mo")
	zed, _ := c.newKey("zed")
	c.must("fleet", "team", "add", "mo", "--key", mo+".pub")
	c.push()
	ada.pull()
	c.must("fleet", "team", "add", "mo", "--key", mo+".pub", "--allow", "true")
	c.must("fleet", "team", "sync")
	c.push()

	ada.must("fleet", "team", "add", "zed", "--key", zed+".pub")
	if r := ada.run("fleet", "team", "sync"); r.exit == 0 {
		c.t.Errorf("the machine has taken the other side: %s", r)
	}
	ada.git("-C", ada.checkout, "add", "-A")
	ada.git("-C", ada.checkout, "commit", "-qm", "add zed")
	ada.pull()
	ada.fails(9, "fleet team merge", "team", "sync")
	ada.must("fleet", "team", "merge")
	ada.push()
	c.pull()
	if s := c.status(); len(s.Ignored) > 0 {
		c.t.Errorf("after the merge, the status is %+v", s)
	}
	if logins := c.sh(h, "dana", "cat ~/.ssh/authorized_keys"); !strings.Contains(logins, " zed") || strings.Contains(logins, " mo\n") {
		c.t.Errorf("want zed and not mo:\n%s", logins)
	}
}
