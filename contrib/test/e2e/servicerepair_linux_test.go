//go:build integration

package e2e

import (
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
)

// serviceScope is one way to install the agent under systemd.
type serviceScope struct {
	name, account, scope string
	owner                string // of the unit
	unit, data           string // paths for a shell
	systemctl            string
}

var serviceScopes = []serviceScope{
	{"user", "dana", "user", "dana", "~/.config/systemd/user/fleet-agent.service", "$(echo ~dana/.local/share/fleet-agent/*/)",
		"XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user"},
	{"system", "dana", "system", "root", "/etc/systemd/system/fleet-agent@dana.service", "/var/lib/fleet-agent/dana", "systemctl"},
	{"root", "root", "system", "root", "/etc/systemd/system/fleet-agent@root.service", "/var/lib/fleet-agent/root", "systemctl"},
}

// onService runs a script as the unit's owner, with the variables unit, name and data, and the function ctl.
func (w *world) onService(h *lab.Host, s serviceScope, script string) string {
	w.t.Helper()
	return w.sh(h, s.owner, "set -e; unit="+s.unit+" data="+s.data+"; name=${unit##*/}; ctl() { "+s.systemctl+` "$@"; }; `+script)
}

var hintedCommand = regexp.MustCompile(`(?m)^hint: (?:.*run: )?fleet (.*)$`)

// followHints runs fleet with args, and then the commands that it suggests. It fails unless the agent works after two of them.
func (w *world) followHints(state string, args ...string) {
	w.t.Helper()
	r := w.run("fleet", args...)
	if r.exit == 0 {
		w.t.Fatalf("%s: want a broken agent, but it works", state)
	}

	for commands := 0; r.exit != 0; commands++ {
		hint := hintedCommand.FindStringSubmatch(r.err)
		if hint == nil || commands == 2 {
			w.t.Fatalf("%s: want a running agent within two suggested commands, got after %d: %s", state, commands, r)
		}
		w.t.Logf("%s: fleet %s", state, hint[1])
		r = w.run("fleet", strings.Fields(hint[1])...)
	}

	w.must("fleet", "exec", "box", "--", "true")
}

func TestHintsRepairBrokenService(t *testing.T) { // R4, R29
	t.Parallel()
	const (
		stop  = `ctl stop $name; `
		spoil = `sed -i 's|^Type=notify|&\nExecStartPre=/bin/false|' $unit; ctl daemon-reload; `
		// This is what an update leaves if it dies while it tries new files.
		unproven = `sum=$(sha256sum <$unit | cut -c1-64)
sed -i "s|\"written\": \[|\"unproven\": true, & {\"path\": \"$unit\", \"sha256\": \"$sum\"},|" $data/service-files.json`
	)

	for _, s := range serviceScopes[:2] { // root changes its own files, as in user scope
		t.Run(s.name, func(t *testing.T) {
			if s.scope == "user" {
				tier.BeforeRelease(t)
			}
			t.Parallel()
			w := newWorld(t)
			h := w.host(lab.HostSpec{})
			w.allowSudo(h)
			w.install(h, s.account, "box", "--scope", s.scope)

			// The machine has a previous version, which was rolled back. No repair may run it or stop skipping it.
			other := strings.Repeat("0", 64)
			w.onService(h, s, "cd $data; cp -a current/. versions/"+other+"; ln -s versions/"+other+" previous; echo "+other+" >held; chown "+s.account+" held")
			const listVersions = "cd $data; readlink current previous; cat held"
			versions := w.onService(h, s, listVersions)

			for _, state := range []struct{ name, script string }{
				{"stopped by the service manager", stop},
				{"unit removed", stop + "rm $unit; ctl daemon-reload"},
				{"program removed", stop + "rm $data/current/agentd"},
				{"interrupted change", "ctl disable --now $name; " + spoil + unproven},
				{"bad edit", "ctl enable $name; " + stop + spoil}, // in system scope, the last repair has kept the service disabled
			} {
				w.onService(h, s, state.script)
				w.followHints(state.name, "exec", "box", "--", "true")
			}

			w.onService(h, s, stop+spoil)
			w.followHints("bad edit, found by an update", "update", "box")
			w.onService(h, s, "grep /bin/false $data/service-backups/$name.*")
			if got := w.onService(h, s, listVersions); got != versions {
				t.Errorf("want the current, previous and skipped versions to stay\n%s\ngot\n%s", versions, got)
			}

			w.must("fleet", "stop", "box")
			w.nothing(h, "root", "pgrep -x agentd")
			w.fails(9, "stopped", "update", "box")
			w.followHints("stopped by a user", "exec", "box", "--", "true")

			t.Log("an update neither starts nor enables a disabled service")
			w.onService(h, s, "ctl disable --now $name; mv $unit $unit.saved; ctl mask $name")
			w.fails(9, "masked", "update", "box")
			w.onService(h, s, "mv $unit.saved $unit; ctl daemon-reload")
			w.fails(9, "stopped and disabled", "update", "box")
			w.fails(9, "stopped and disabled", "rollback", "box")
			w.onService(h, s, "test $(ctl is-active $name) = inactive")
			w.followHints("disabled", "update", "box")
			w.onService(h, s, "echo '# edited' >>$unit")
			w.must("fleet", "update", "box", "--overwrite-service-files")
			const isDisabled = "test $(ctl is-enabled $name) = disabled"
			w.onService(h, s, "test $(grep -c '^# edited' $unit) = 0; "+isDisabled)

			t.Log("an overwrite that fails restores the edit, and its mode")
			w.onService(h, s,
				`mkdir -p $unit.d; printf '[Service]\nExecStartPre=/bin/sh -c "printenv PROXY || { echo no proxy; sleep 1; false; }"\n' >$unit.d/site.conf
sed -i 's|^Type=notify|&\nEnvironment=PROXY=secret|' $unit; chmod 600 $unit; ctl daemon-reload`)
			r := w.fails(1, "restored the old service files", "update", "box", "--overwrite-service-files")
			if !strings.Contains(r.err, "no proxy") {
				t.Errorf("want the error of the failed command, got %s", r)
			}
			w.onService(h, s, "grep PROXY=secret $unit; test $(stat -c %a $unit) = 600; "+isDisabled)
			w.must("fleet", "exec", "box", "--", "true")
		})
	}
}

func TestFailedCanaryRestoresOverwrittenEdit(t *testing.T) { // R4
	t.Parallel()
	for _, c := range []struct {
		name       string
		scope      serviceScope
		newVersion bool
	}{
		{"new version, on the machine", serviceScopes[0], true},
		{"same version, from the workstation", serviceScopes[1], false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := c.scope
			w := newWorld(t)
			h := w.host(lab.HostSpec{})
			w.allowSudo(h)
			w.install(h, s.account, "box", "--scope", s.scope)
			if c.newVersion {
				w.installTemplate("fleet-probe-acme", "1.0.0")
			}
			w.onService(h, s, `sed -i 's|^Type=notify|&\nEnvironment=PROXY=secret|' $unit; chmod 600 $unit; ctl daemon-reload`)
			const describe = "cat $unit $data/service-files.json; stat -c %a $unit; readlink $data/current"
			before := w.onService(h, s, describe)

			update := w.cmd(t.Context(), "fleet", "update", "box", "--overwrite-service-files", "--canary", "1")
			var said strings.Builder
			update.Stderr = &said
			if err := update.Start(); err != nil {
				t.Fatal(err)
			}
			w.nothing(h, s.owner, "grep PROXY "+s.unit+"; cd "+s.data+"; grep unproven service-files.json; ls | grep service-change")
			w.onService(h, s, "ctl stop $name")
			if update.Wait() == nil {
				t.Fatalf("want the update to fail, got %s", &said)
			}
			if got := w.onService(h, s, describe); got != before {
				t.Errorf("want the unit, its record and the version to return to\n%s\ngot\n%s\nthe update printed: %s", before, got, &said)
			}
			w.onService(h, s, "ctl show -p Environment $name | grep PROXY=secret")
			w.must("fleet", "exec", "box", "--", "true")
		})
	}
}

// The eighth release's unit has no task limit. A machine gets the limit if it can, and does not warn if it cannot.
func TestTaskLimitReachesReleasedAgents(t *testing.T) { // R4
	t.Parallel()
	lab.Need(t)
	for _, s := range serviceScopes {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			before := newWorldOf(t, released.Eighth.Need(t).Bin)
			h := before.host(lab.HostSpec{})
			before.allowSudo(h)
			if s.account == "root" {
				before.install(h, "dana", "box", "--sudo")
			} else {
				before.install(h, "dana", "box", "--scope", s.scope)
			}
			before.must("fleet", "order", "submit", "box", "--wait", "--", "true") // records its address
			before.must("fleet", "host", "unlink", "box")
			before.sh(h, "root", "rm /etc/sudoers.d/dana")
			w := before.upgradePlane()
			use, _ := w.startDepot()
			w.must("fleet", use...)

			r := w.run("fleet", "update", "box", "--or-order")
			others, namesCrontab := strings.Replace(r.err, "warning: "+osservice.ReviveNote, "", 1), strings.Contains(r.err, osservice.ReviveNote)
			if r.exit != 0 || strings.Contains(others, "warn") || namesCrontab != (s.scope == "user") {
				t.Fatalf("want an update that warns only of a user service's new crontab line, got %s", r)
			}
			w.must("fleet", "probe", "box")
			w.awaitCheckIn("box")
			if b, warns := w.blockerOf("box", wire.CodeServiceOutdated); warns {
				t.Errorf("want no warning, got %+v", b)
			}
			if s.owner != s.account {
				w.onService(h, s, "test -z $(grep TasksMax $unit)")
				w.allowSudo(h)
				w.install(h, s.account, "box", "--scope", s.scope)
			}
			w.onService(h, s, "grep -x TasksMax=90% $unit")
		})
	}
}
