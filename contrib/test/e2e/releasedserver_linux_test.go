//go:build integration

package e2e

import (
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// TestServerBackupOfReleaseOpensWhole lets a release set up a server, keep a team's directory in the depot, publish two
// rings and write a backup. The programs of this tree restore that backup, and go on with the team and its rings.
func TestServerBackupOfReleaseOpensWhole(t *testing.T) { // R53, R54
	t.Parallel()
	released.Each(t, released.Since(released.Fifth), func(t *testing.T, release released.Release) {
		t.Parallel()
		lab.Need(t)
		w := newWorldOf(t, release.Need(t).Bin)
		w.env = append(w.env, "FLEET_UPDATES=never")
		kiosk := w.host(lab.HostSpec{Name: "kiosk", Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
		server := w.freshServer(lab.HostSpec{From: []string{"kiosk"}})
		w.setup(server, 0, "", "--url https://"+server.Addr())
		w.sh(server, "root", giveOptions)
		before, invite := w.freshLaptop(server)
		before.must("fleet", "login", "--invite-file", invite, "--new-team", before.dir+"/team")
		before.install(kiosk, "dana", "stable", "--label", "role=kiosk")
		before.install(kiosk, "erin", "pilot", "--label", "role=kiosk", "--label", "ring=beta")
		before.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
		before.must("fleet", "run", "-l", "role=kiosk", "--release", "prices=v1", "--", "true")
		before.must("fleet", "run", "-l", "ring=beta", "--release", "prices=v2", "--file", before.saveScript("prices.txt", "tea 3"),
			"--", "sh", "-c", "cp prices.txt ~")
		w.sh(server, "root", "planed backup --server && cp /var/backups/fleet-server/latest.backup /home/dana")

		w.sh(server, "root", emptyServer)
		for _, name := range []string{"planed", "depotd"} {
			if err := server.Put("root", bin+"/"+name, "/usr/local/sbin/"+name, 0o755); err != nil {
				t.Fatal(err)
			}
		}
		w.setup(server, 0, "", "--restore latest.backup --accept-lost-deletions")
		now := before.withPrograms(bin)
		now.must("fleet", "login")
		if release.IsAgentTooOld() {
			now.must("fleet", "update", "--all")
		}
		mo := now.newAdministrator(server, "mo") // this computer has only what the backup had
		mo.shows("v1\nv2\nring=beta", "release", "ls", "prices")
		mo.must("fleet", "release", "promote", "prices=v2", "-l", "role=kiosk")
		w.nothing(kiosk, "dana", "grep -qs 'tea 3' ~/prices.txt || echo not promoted")
		if release == released.Latest {
			before.shows("v2", "release", "ls", "prices")
		}
	})
}
