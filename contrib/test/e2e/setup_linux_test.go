//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// freshServer returns a host as the package fleet-plane leaves it. The machines of the world's lab cannot reach it, unless
// the spec names them in From.
func (w *world) freshServer(spec lab.HostSpec) *lab.Host {
	w.t.Helper()
	spec.Name = "server"
	files := map[string]string{
		filepath.Join(w.bin, "planed"):    "/usr/bin/planed",
		filepath.Join(w.bin, "depotd"):    "/usr/bin/depotd",
		"../../units/planed.service":      "/usr/lib/systemd/system/planed.service",
		"../../units/depotd.service":      "/usr/lib/systemd/system/depotd.service",
		"../../pack/plane/postinstall.sh": "/root/postinstall.sh",
	}

	spec.Prepare = func(root string) error {
		for from, to := range files {
			text, err := os.ReadFile(from)
			if err == nil {
				err = os.WriteFile(root+to, text, 0o755)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}

	h := w.host(spec)
	w.sh(h, "root", "/root/postinstall.sh")
	return h
}

// setup runs planed setup as dana would with sudo. It must end with this exit code, and print all the lines of "words".
func (w *world) setup(h *lab.Host, exit int, words, flags string) {
	w.t.Helper()
	out := w.sh(h, "root", "cd /home/dana; umask 077; SUDO_USER=dana SUDO_UID=$(id -u dana) planed setup "+flags+" 2>&1; echo exit $?.")
	w.t.Logf("# planed setup %s\n%s", flags, out)
	for want := range strings.SplitSeq(fmt.Sprintf("%s\nexit %d.", words, exit), "\n") {
		if !strings.Contains(out, want) {
			w.t.Fatalf("planed setup %s does not say %q: %s", flags, want, out)
		}
	}
}

// freshLaptop returns a computer with an empty home, and the path of its copy of the server's invitation.
func (w *world) freshLaptop(server *lab.Host) (laptop *world, invite string) {
	w.t.Helper()
	home, err := os.MkdirTemp(w.dir, "laptop")
	if err != nil {
		w.t.Fatal(err)
	}

	other := *w
	other.dir = home
	other.env = append([]string{"HOME=" + home}, w.env[1:]...)

	invite = home + "/fleet.invite"
	if err := os.WriteFile(invite, []byte(w.sh(server, "dana", "cat ~/fleet.invite")), 0o600); err != nil {
		w.t.Fatal(err)
	}

	return &other, invite
}

// shows runs fleet, which must succeed and print all the lines of "words".
func (w *world) shows(words string, args ...string) {
	w.t.Helper()
	r := w.run("fleet", args...)
	w.t.Logf("$ fleet %s\n%s%s", strings.Join(args, " "), r.out, r.err)
	for want := range strings.SplitSeq(words, "\n") {
		if r.exit != 0 || !strings.Contains(r.out+r.err, want) {
			w.t.Fatalf("fleet %s does not say %q: %s", strings.Join(args, " "), want, r)
		}
	}
}

// showsSoon repeats a command of fleet until it prints these words.
func (w *world) showsSoon(words string, args ...string) {
	w.t.Helper()
	w.poll(fmt.Sprintf("fleet %s to say %q", strings.Join(args, " "), words), func() error {
		if out := w.must("fleet", args...); !strings.Contains(out, words) {
			return errors.New(out)
		}
		return nil
	})
}

const servicePIDs = "systemctl show -P MainPID planed depotd"

func TestSetupAndLoginPrepareEverything(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk"})
	server := w.freshServer(lab.HostSpec{From: []string{"kiosk"}})
	url := "--url https://" + server.Addr()
	w.setup(server, 0, "created in /var/lib/fleet\nwrote /home/dana/fleet.invite for the owner dana\nMove /var/lib/fleet/root.key off", url)
	w.sh(server, "root", `set -e
systemctl is-enabled planed; systemctl is-enabled depotd
uid() { stat -c %u /proc/$(systemctl show -P MainPID $1); }
test $(uid planed) = $(id -u fleet); test $(uid depotd) != $(id -u fleet); test $(uid depotd) != 0
test -z "$(find /var/lib/fleet ! -user fleet)"`)
	laptop, invite := w.freshLaptop(server)

	before := w.sh(server, "root", servicePIDs)
	w.setup(server, 0, "already running\nkept /home/dana/fleet.invite", url)
	if after := w.sh(server, "root", servicePIDs); after != before {
		t.Errorf("the second setup has replaced the processes %s by %s", before, after)
	}

	login := []string{"login", "--invite-file", invite, "--new-team", laptop.dir + "/fleet-team"}
	laptop.shows("created the SSH key\nas dana (owner)\nusing the depot\nyour team is in\nfleet team add", login...)
	laptop.shows("your team is in", login...)
	w.sh(server, "root", `set -e
for word in $(grep ^depot /home/dana/fleet.invite | cut -d' ' -f2); do if grep -rF -e "$word" /var/lib/fleet; then exit 1; fi; done`)

	// The line about sharing the team works, and lets the colleague use the depot.
	mo, _ := w.freshLaptop(server)
	laptop.shows("", "team", "add", "mo", "--key", w.lab.KeyPath()+".pub", "--admin", "--invite", mo.dir+"/mo.invite")
	mo.must("fleet", "login", "--invite-file", mo.dir+"/mo.invite", "--key", w.lab.KeyPath())
	mo.must("fleet", "depot", "use", "https://"+server.Addr()+":8444", "--pin", strings.Fields(w.sh(server, "dana", "grep ^depot-pin ~/fleet.invite"))[1])

	laptop.install(kiosk, "dana", "kiosk")
	laptop.must("fleet", "host", "unlink", "kiosk")
	laptop.must("fleet", "wait", "kiosk", "--for", "ready", "--timeout", longTimeout)
	laptop.shows("tea 3", "run", "kiosk", "--id", "prices", "--file", laptop.saveScript("prices.txt", "tea 3"), "--", "cat", "prices.txt")

	// The backup that the login asks for is all that a new laptop needs.
	const lose = `cd "$0"; tar -cf ../backup.tar .ssh fleet-team .local/state/fleet; find . -mindepth 1 -delete; tar -xf ../backup.tar`
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", lose, laptop.dir).CombinedOutput(); err != nil {
		t.Fatalf("the command failed: %v, output %s", err, out)
	}
	laptop.shows("by dana (SHA256:", "order", "show", "prices")
	laptop.shows("tea 3", "order", "output", "prices")

	w.setup(server, 0, "none, because a user has already logged in", url)
	w.setup(server, 9, "already has an active plane", url+":8443")
}

func TestSetupAndLoginOnBadDay(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	server := w.freshServer(lab.HostSpec{})
	url := "--url https://" + server.Addr()
	w.setup(server, 2, "must be https://HOST", "--url http://"+server.Addr())
	w.setup(server, 9, "planed cannot use port 22\nanother port in --url", url+":22")
	w.setup(server, 9, "depotd cannot use port 22", url+" --depot-url https://"+server.Addr()+":22")
	w.nothing(server, "root", "ls -A /var/lib/fleet; ls -d /etc/fleet-depot 2>/dev/null")
	if out := w.sh(server, "dana", "planed setup "+url+" 2>&1 || true"); !strings.Contains(out, "with sudo") {
		t.Errorf("without root: %s", out)
	}

	// The account is missing, as after make install, and the first URL is that of another host.
	w.sh(server, "root", "rmdir /var/lib/fleet /var/log/fleet && userdel fleet")
	w.setup(server, 0, "created the account fleet\nwarning: cannot reach", "--url https://"+w.lab.PlaneAddr()+":8443")
	laptop, invite := w.freshLaptop(server)
	laptop.fails(9, "pin", "login", "--invite-file", invite)
	w.setup(server, 0, "no longer at", url)

	// An invitation that has expired gives way to a new one.
	laptop, invite = w.freshLaptop(server)
	w.sh(server, "root", `sed -i 's/ [^ ]*$/ 2020-01-01T00:00:00Z/' /etc/fleet-depot/signers`)
	w.setup(server, 0, "wrote /home/dana/fleet.invite", url)
	laptop.fails(4, "--new-invitation", "login", "--invite-file", invite)

	// The login ends between the plane and the depot, and then before the team's directory is chosen.
	laptop, invite = w.freshLaptop(server)
	w.sh(server, "root", "systemctl stop depotd")
	laptop.fails(7, "logged in, but have no depot yet", "login", "--invite-file", invite)
	w.setup(server, 0, "depot       started", url)
	laptop.shows("using the depot\nfleet team init", "login", "--invite-file", invite)
	laptop.must("fleet", "team", "init", laptop.dir+"/fleet-team")
	laptop.must("fleet", "team", "forget")
	if err := os.RemoveAll(laptop.dir + "/fleet-team/settings"); err != nil {
		t.Fatal(err)
	}

	offer := laptop.atTerminal("login", "--invite-file", invite)
	w.poll("the offer", func() error {
		if screen := offer.screen.String(); !strings.Contains(screen, "(yes/no)?") {
			return errors.New(screen)
		}
		return nil
	})

	fmt.Fprintln(offer.keys, "yes")
	if exit := <-offer.exit; exit != 0 || !strings.Contains(offer.screen.String(), "your team is in") {
		t.Fatalf("exit %d: %s", exit, offer.screen.String())
	}

	if err := os.Remove(laptop.dir + "/.local/state/fleet/depot.json"); err != nil { // what remains is the team's choice
		t.Fatal(err)
	}
	laptop.shows(server.Addr()+":8444", "depot", "show")

	// Another computer needs a new invitation, which a released fleet can use too.
	second, invite := w.freshLaptop(server)
	second.fails(4, "was used with another key", "login", "--invite-file", invite)
	w.setup(server, 0, "wrote /home/dana/fleet.invite", url+" --new-invitation")
	second, invite = w.freshLaptop(server)
	pin := strings.Fields(w.sh(server, "dana", "grep ^ca-pin ~/fleet.invite"))[1]
	second.bin = released.Latest.Need(t).Bin
	second.must("fleet", "login", "https://"+server.Addr(), "--ca-pin", pin, "--invite-file", invite, "--key", w.lab.KeyPath())
	laptop.shows("using the depot", "login", "--invite-file", laptop.dir+"/fleet.invite")

	// The start of a team ends before its list is written.
	laptop.must("fleet", "team", "forget")
	for _, part := range []string{"members", "settings"} {
		if err := os.RemoveAll(laptop.dir + "/fleet-team/" + part); err != nil {
			t.Fatal(err)
		}
	}
	laptop.shows("your team is in", "login", "--new-team", laptop.dir+"/fleet-team")
	laptop.shows("1 member", "team", "status")
}

func TestSetupRefusesHostWithoutSystemd(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	server := w.freshServer(lab.HostSpec{NoSystemd: true})
	w.setup(server, 9, "requires systemd\nplaned init", "--url https://"+server.Addr())
}

func TestSetupSharesPort443ThroughNginx(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/etc/nginx/modules-enabled/50-mod-stream.conf"); err != nil {
		t.Skip("nginx with libnginx-mod-stream is not installed")
	}

	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk", NetAdmin: true})
	server := w.freshServer(lab.HostSpec{From: []string{"kiosk"}})
	for _, h := range []*lab.Host{kiosk, server} {
		w.sh(h, "root", "echo "+server.Addr()+" fleet.test depot.test >>/etc/hosts")
	}

	w.sh(server, "root", "rm -f /etc/init.d/nginx") // the lab has no runlevels, without which Debian cannot enable this script
	const urls = "--url https://fleet.test --depot-url https://depot.test"
	w.sh(server, "root", "mv /etc/nginx/modules-enabled/50-mod-stream.conf /root/")
	w.setup(server, 1, "libnginx-mod-stream", urls)
	w.sh(server, "root", "set -e; nginx -t; mv /root/50-mod-stream.conf /etc/nginx/modules-enabled/")
	w.setup(server, 0, "https://fleet.test:8444", "--url https://fleet.test")
	w.sh(server, "root", "systemctl unmask nginx; systemctl start nginx")

	longest := strings.Repeat(strings.Repeat("d", 61)+".", 4) + "tests"
	w.sh(server, "root", "echo "+server.Addr()+" "+longest+" >>/etc/hosts")
	w.setup(server, 0, "forwards port 443 to both services by host name", "--url https://fleet.test --depot-url https://"+longest)
	const lowLimit = `grep -h 'open files  *1024 ' /proc/$(cat /run/nginx.pid)/limits || true`
	w.nothing(server, "root", lowLimit)
	w.sh(server, "root", "systemctl restart nginx")
	w.nothing(server, "root", lowLimit)
	w.setup(server, 0, "forwards port 443 to both services by host name", urls)

	before := w.sh(server, "root", servicePIDs)
	w.setup(server, 0, "already running at https://depot.test", "--url https://fleet.test")
	if after := w.sh(server, "root", servicePIDs); after != before {
		t.Errorf("the second setup has replaced the processes %s by %s", before, after)
	}

	w.sh(kiosk, "root", "curl -sk -m 60 https://fleet.test:8444/") // earlier orders and invitations name the former port

	// The kiosk is also the laptop, because only a host can have these names. Its firewall passes only port 443.
	w.sh(kiosk, "root", `nft 'add table ip out; add chain ip out only { type filter hook output priority 0; }; add rule ip out only ip daddr `+
		server.Addr()+` tcp dport != 443 reject'`)
	if err := os.CopyFS(kiosk.Root()+"/opt/fleet", os.DirFS(w.bin)); err != nil {
		t.Fatal(err)
	}
	out := w.sh(kiosk, "dana", fmt.Sprintf(`set -e; cd; umask 077; PATH=/opt/fleet:$PATH
echo '%s' >fleet.invite
fleet login --invite-file fleet.invite --new-team fleet-team
cat .ssh/id_ed25519.pub >>.ssh/authorized_keys
fleet install dana@%s --name kiosk --fingerprint %s
fleet host unlink kiosk
fleet wait kiosk --for ready --timeout %s
echo tea 3 >prices.txt
fleet run kiosk --file prices.txt -- cat prices.txt`, w.sh(server, "dana", "cat ~/fleet.invite"), kiosk.Addr(), w.fingerprint(kiosk), longTimeout))
	if !strings.Contains(out, "using the depot https://depot.test\n") || !strings.Contains(out, "tea 3") {
		t.Errorf("the file has not come through the depot: %s", out)
	}
	w.poll("a bell behind nginx", func() error { // R64
		_, err := kiosk.Exec(t.Context(), "dana", "sh", "-c", findsBellInLog)
		return err
	})

	w.setup(server, 0, "removed /etc/nginx\nmoved from https://depot.test", "--url https://fleet.test --depot-url https://fleet.test:8444")
	w.sh(kiosk, "dana", "/opt/fleet/fleet whoami")
	w.sh(kiosk, "dana", "cd; /opt/fleet/fleet run kiosk --file prices.txt -- cat prices.txt | grep tea") // the plane now hands over the former URL
}

func TestUpkeepOrdersMachinesWithoutLink(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk"})
	box := w.host(lab.HostSpec{Name: "box"})
	w.install(kiosk, "dana", "kiosk")
	w.install(box, "dana", "box")
	w.must("fleet", "host", "unlink", "kiosk")
	w.sh(box, "root", "systemctl stop ssh")
	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)

	ends := func(exit int, words string, args ...string) {
		t.Helper()
		a := w.atTerminal(args...)
		got := <-a.exit
		t.Logf("$ fleet %s\n%s", strings.Join(args, " "), a.screen.String())
		if got != exit || !strings.Contains(a.screen.String(), words) {
			t.Errorf("fleet %s: want exit %d and %q, got %d: %s", strings.Join(args, " "), exit, words, got, a.screen.String())
		}
	}

	w.must("fleet", "restart", "kiosk")
	w.fails(5, "add --or-order", "uninstall", "kiosk")
	ends(5, "no SSH destination", "restart", "kiosk", "--or-order=false")
	ends(5, `fleet run kiosk -- sh -c '"$FLEET_AGENTD" proxy show'`, "proxy", "show", "kiosk")
	ends(3, "1 failed", "restart", "kiosk", "box")
	if orders := w.must("fleet", "order", "ls", "--jsonl"); !strings.Contains(orders, `"kiosk"`) || strings.Contains(orders, `"box"`) {
		t.Errorf("want an order only for the machine without a link: %s", orders)
	}

	use, _ := w.startDepot() // for the order's output
	w.must("fleet", use...)
	w.shows("no proxy is stored", "run", "kiosk", "--", "sh", "-c", `"$FLEET_AGENTD" proxy show`)

	// The relay outlives the agent.
	w.must("fleet", "exec", "-n", "--or-depot", "kiosk", "--", "true")
	w.must("fleet", "uninstall", "kiosk", "--or-order", "--yes")
	w.fails(5, "was deleted at", "sessions", "kiosk", "--since", "30d", "--or-depot")
}

func TestSetupOnlyNotesBlockedDepotPort(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	server := w.freshServer(lab.HostSpec{})
	w.sh(server, "root", `nft "add table inet f; add chain inet f out { type filter hook output priority 0; }
add rule inet f out ip daddr `+server.Addr()+` tcp dport 8444 reject with tcp reset"`)

	out := w.sh(server, "root", "cd /root; planed setup --owner dana --url https://"+server.Addr()+" 2>&1")
	if !strings.Contains(out, "only older agents and workstations need port 8444") || strings.Contains(out, "cannot reach") {
		t.Errorf("got %q, want a note about older agents, and no warning", out)
	}
}
