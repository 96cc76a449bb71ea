//go:build integration

package e2e

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/plugin"
)

// w.vendor builds a program from contrib/vendorplugin. For each plugin name in names, it creates a hard link to the
// program in w.dir.
func (w *world) vendor(program string, names ...string) {
	w.t.Helper()
	built := filepath.Join(w.dir, program+".bin")
	if out, err := exec.Command("go", "build", "-o", built, "../../vendorplugin/"+program).CombinedOutput(); err != nil {
		w.t.Fatalf("cannot build the plugin: %v: %s", err, out)
	}
	for _, n := range names {
		if err := os.Link(built, filepath.Join(w.dir, n)); err != nil {
			w.t.Fatal(err)
		}
	}
}

// w.traces lists what a plugin test could leave on a machine: files, units, crontab lines and
// processes. The script must not contain "fleet-try" in one piece, or ps would also list the shell that runs it.
func (w *world) traces(h *lab.Host) string {
	return w.sh(h, "root",
		`{ find /home /root /etc/systemd /var/lib/fleet* /var/spool/cron /run/user /run/fleet* /tmp -name '*.journal' -prune -o -print 2>/dev/null |
grep -v -e '/run/user/[0-9]*/systemd/' -e /systemd-private; crontab -u dana -l 2>/dev/null
systemctl --no-legend --plain list-units --all '*fleet''-try*'; ps -A -o args= | grep '[f]leet-try'; } | sort; true`)
}

func TestPluginTestOnHost(t *testing.T) { // R40, R41
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	at := append([]string{"--host", "dana@" + h.Addr(), "-i", w.lab.KeyPath()}, "--json")

	// The host key must be confirmed, as for any other command (R2).
	w.fails(6, "host key", append([]string{"plugin", "test", "fleet-probe-host"}, at...)...)
	w.fails(6, "expected SHA256:AAAA", append([]string{"plugin", "test", "fleet-probe-host", "--fingerprint", "SHA256:" + strings.Repeat("A", 43)}, at...)...)
	w.fails(2, "--host", "plugin", "test", "fleet-probe-host", "--scope", "user")

	try := func(exit int, name string, more ...string) map[string]plugin.TestCheckDoc {
		t.Helper()
		r := w.run("fleet", append(append([]string{"plugin", "test", name}, at...), more...)...)
		var doc plugin.TestDoc
		if err := json.Unmarshal([]byte(r.out), &doc); err != nil || r.exit != exit || doc.OK != (exit == 0) {
			t.Errorf("%s: want exit %d: %s", name, exit, r)
		}

		checks := map[string]plugin.TestCheckDoc{}
		for _, c := range doc.Checks {
			checks[c.Name] = c
			if exit == 0 && c.Status == "failed" {
				t.Errorf("%s: want no failed check, got %+v", name, c)
			}
		}

		return checks
	}

	try(0, "fleet-probe-host", "--fingerprint", w.fingerprint(h))
	before := w.traces(h)
	w.vendor("fleet-probe-acme", "fleet-probe-acme")
	want := map[string]string{
		"service":   "the plugin leaves nothing behind",
		"transport": "SSH works over the connection",
		"probe":     "findings have a known code, a detail and a remedy",
	}

	for _, name := range []string{
		"fleet-service-systemd", "fleet-service-plain", w.dir + "/fleet-probe-acme", "fleet-transport-direct",
		"fleet-transport-proxyjump", "fleet-transport-proxycommand",
	} {
		checks := try(0, name)
		kind, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(name), "fleet-"), "-")
		prefix := map[string]string{"fleet-transport-proxyjump": "through jump hosts: ", "fleet-transport-proxycommand": "through a program: "}[name]
		if c := checks[prefix+want[kind]]; c.Status != "ok" {
			t.Errorf("%s: want a successful check, got %+v", name, c)
		}
		if kind == "service" && checks["the service does not start while the latch exists"].Status != "ok" {
			t.Errorf("%s: the service was not started and stopped: %+v", name, checks)
		}

		if after := w.traces(h); after != before {
			t.Errorf("%s changed the host:\n%s", name, difference(before, after))
		}
	}

	bad := map[string][]string{
		"fleet-service-bad-none": nil, // a good plugin, which shows that the others fail for the listed reasons
		"fleet-service-bad-rude": {"only commands in the description run before the host key is confirmed",
			"render refuses names and paths that would add lines to a service file"},
		"fleet-service-bad-litter":      {"the plugin leaves nothing behind"},
		"fleet-service-bad-hoard":       {"the plugin leaves nothing behind"},
		"fleet-service-bad-mortal":      {"the service restarts after a crash"},
		"fleet-service-bad-content":     {"the service restarts after exit code 0"},
		"fleet-probe-bad-call-unlisted": {"findings have a known code, a detail and a remedy"},
		"fleet-probe-bad-crash":         {"the plugin starts in time"},
	}

	w.vendor("bad", slices.Collect(maps.Keys(bad))...)
	for program, names := range bad {
		checks := try(min(len(names), 1), w.dir+"/"+program)
		if c := checks["render refuses names and paths that would add lines to a service file"]; c.Status == "failed" &&
			!strings.HasSuffix(c.Detail, " in Spec.Argv, Spec.DataDir") {
			t.Errorf("%s: want the names of the fields, got %+v", program, c)
		}

		for _, name := range names {
			if c := checks[name]; c.Status != "failed" || c.Detail == "" {
				t.Errorf("%s: want the check %q to fail with a detail, got %+v", program, name, c)
			}
		}

		if after := w.traces(h); after != before {
			t.Errorf("%s changed the host:\n%s", program, difference(before, after))
		}
	}
}

// difference returns the output of diff for two texts.
func difference(a, b string) string {
	dir, err := os.MkdirTemp("", "diff")
	if err != nil {
		return b
	}
	defer os.RemoveAll(dir)

	for name, s := range map[string]string{"a": a, "b": b} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(s), 0o600); err != nil {
			return b
		}
	}

	out, _ := exec.Command("diff", filepath.Join(dir, "a"), filepath.Join(dir, "b")).Output()
	return string(out)
}
