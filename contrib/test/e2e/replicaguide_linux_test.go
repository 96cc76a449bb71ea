//go:build integration

package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/pgtest"
)

// forwardToServer takes the server's address. The lab has no DNS, so the load balancer's address stands for the plane's
// name, which at first leads only to the server.
const forwardToServer = `printf 'listen name\n bind :443,:8444\n server only %s\n' >/etc/haproxy/haproxy.cfg && systemctl restart haproxy`

func TestDefaultServerGrowsToTwoReplicasAndLosesFirst(t *testing.T) { // R50
	t.Parallel()
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Skip("HAProxy is not installed; contrib/setup.sh test installs it")
	}

	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk", NetAdmin: true})
	balancer := w.host(lab.HostSpec{Name: "balancer", From: []string{"kiosk"}})
	first := w.freshServer(lab.HostSpec{From: []string{"balancer"}})
	second := w.host(lab.HostSpec{Name: "second", From: []string{"balancer"}})

	w.sh(balancer, "root", fmt.Sprintf(forwardToServer, first.Addr()))
	w.setup(first, 0, "", "--url https://"+balancer.Addr())
	laptop, invite := w.freshLaptop(first)
	laptop.must("fleet", "login", "--invite-file", invite, "--new-team", laptop.dir+"/team")
	laptop.joinThroughPort443(first, kiosk)
	laptop.publishesPrices()

	alert := w.pastesReplicaRecipe(first, second, balancer)
	w.sh(balancer, "root", alert)
	w.sh(second, "root", "! systemctl is-active depotd && planed backup --server 2>&1 | grep 'host that runs the depot'")
	w.setup(second, 9, "host that runs the depot", "--new-invitation")
	w.sh(first, "root", `set -e; cd /home/dana
planed backup --server 2>&1 | grep postgres.dsn
planed setup --restore /var/backups/fleet-server/latest.backup --unpack restored | grep postgres.dsn`)

	laptop.rollsPricesBack(kiosk, "root")
	w.keepsRunningWithUnverifiedDatabase(second)

	// Now only the replica without a depot answers on port 443.
	w.sh(first, "root", "systemctl stop planed")
	laptop.shows("v1 pepper", "exec", "-n", "kiosk", "--", "cat", "/root/has")
	w.setup(first, 0, "as the service depotd", "")

	// This machine is newer than the backup, so only the database knows it.
	w.sh(first, "root", "planed backup --server && cp /var/backups/fleet-server/latest.backup /home/dana/fleet-recovery.key /root")
	laptop.install(balancer, "dana", "late")
	laptop.must("fleet", "wait", "late", "--for", "ready", "--timeout", longTimeout)
	w.pastesRecipeForFirstServer(first, second, balancer)
	laptop.shows("the server is already open", "login", "--invite-file", w.saveScript("restored.invite", w.sh(first, "root", "cat /root/fleet.invite")))

	// Now only the new first server answers.
	w.sh(second, "root", "systemctl stop planed")
	w.sh(balancer, "root", "! "+alert)
	laptop.shows("v1 pepper", "run", "kiosk", "--", "cat", "/root/has")
	laptop.shows("dana", "run", "late", "--", "id", "-un")
	laptop.must("fleet", "release", "get", "prices", laptop.dir+"/got")
	w.sh(first, "root", "planed backup --server")
	if overview := laptop.must("fleet", "overview", "--json"); strings.Contains(overview, "rollback") {
		t.Errorf("got %s, want no rollback", overview)
	}
}

// pastesRecipeForFirstServer empties the first server, which then stands for a new host, and follows docs/guides/plane.md.
func (w *world) pastesRecipeForFirstServer(first, second, balancer *lab.Host) {
	page := readMatching(w.t, "../../../docs/guides/plane.md")
	blocks := w.sectionBlocks(page, "Replace the first server")
	paste := func(h *lab.Host, script string) { w.t.Log(w.sh(h, "root", "set -e; cd /root\n"+script)) }

	paste(first, "rm replica.tar; "+strings.Replace(emptyServer, "rm -r ", "rm -rf ", 1))
	paste(balancer, blocks[0])

	_, pack, _ := strings.Cut(w.sectionCommands(page, "1. Prepare the first server"), "systemctl restart planed\n")
	paste(second, pack)
	if err := first.Put("root", second.Root()+"/root/replica.tar", "/root/replica.tar", 0o600); err != nil {
		w.t.Fatal(err)
	}

	paste(first, blocks[1])
	paste(first, w.sectionCommands(page, "2. Start the second replica"))
	paste(balancer, w.sectionCommands(page, "3. Start the load balancer"))
}

// pastesReplicaRecipe follows docs/guides/plane.md, and returns its command that checks the second replica.
func (w *world) pastesReplicaRecipe(first, second, balancer *lab.Host) (alert string) {
	page := readMatching(w.t, "../../../docs/guides/plane.md")
	addresses := strings.NewReplacer("10.0.0.1", first.Addr(), "10.0.0.2", second.Addr())
	paste := func(h *lab.Host, heading string) {
		for _, script := range w.sectionRuns(page, heading) {
			w.t.Log(w.sh(h, "root", "set -e; cd /root\n"+script))
		}
	}
	put := func(h *lab.Host, from, to string) {
		if err := h.Put("root", from, to, 0o755); err != nil {
			w.t.Fatal(err)
		}
	}

	database := pgtest.NewDatabase(w.t)
	address := w.lab.PlaneAddr() + ":15432"
	proxy, err := pgtest.StartBalancer(address, database.Server.Addr)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(proxy.Close)

	w.sh(first, "root", "umask 077; cd /var/lib/fleet; echo "+quote(database.DSN(address))+" >postgres.dsn; chown fleet postgres.dsn")
	w.sh(first, "root", w.sectionBlocks(page, "Move to PostgreSQL")[1])
	paste(first, "1. Prepare the first server")

	const options = "/etc/systemd/system/planed.service.d"
	w.sh(second, "root", "mkdir -p "+options)
	put(second, first.Root()+options+"/override.conf", options+"/override.conf")
	put(second, w.bin+"/planed", "/usr/local/bin/planed")
	put(second, first.Root()+"/root/replica.tar", "/root/replica.tar")
	paste(second, "2. Start the second replica")

	config := addresses.Replace(readMatching(w.t, "../../proxy/haproxy.cfg"))
	put(balancer, w.saveScript("haproxy.cfg", config), "/root/haproxy.cfg")
	w.sh(balancer, "root", "rm -f /etc/init.d/haproxy") // a lab host has no runlevels, so systemctl cannot enable this script
	paste(balancer, "3. Start the load balancer")

	return addresses.Replace(w.sectionCommands(page, "Operate the replicas"))
}

// keepsRunningWithUnverifiedDatabase gives a replica a connection string from before sslmode had a strict default.
func (w *world) keepsRunningWithUnverifiedDatabase(replica *lab.Host) {
	const dsn, planePID = "/var/lib/fleet/postgres.dsn", "systemctl show -p MainPID planed"
	before := w.sh(replica, "root", "cp -p "+dsn+" /root/dsn; sed -i s/?sslmode=disable// "+dsn+"; "+planePID)
	w.setup(replica, 9, "the running plane was left alone\nsslmode=disable", "")
	if after := w.sh(replica, "root", "cp -p /root/dsn "+dsn+"; planed try-database --as-service && "+planePID); after != before {
		w.t.Errorf("the plane was restarted: got %s, want %s", after, before)
	}
}
