//go:build integration

package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// installAccounts installs n machines on one host, with the label env=prod. Each has an account of its name.
func (w *world) installAccounts(n int) (h *lab.Host, names []string) {
	w.t.Helper()
	spec := lab.HostSpec{SSHDConfig: "MaxStartups 100\n"}
	for i := range n {
		names = append(names, fmt.Sprintf("web%02d", i))
		spec.Accounts = append(spec.Accounts, lab.Account{Name: names[i]})
	}

	h = w.host(spec)
	var hosts strings.Builder
	for _, name := range names {
		fmt.Fprintf(&hosts, "%s@%s fingerprint=%s name=%[1]s label.env=prod\n", name, h.Addr(), w.fingerprint(h))
	}

	if r := w.input(hosts.String(), "fleet", "install", "--hosts", "-", "--parallel", "2", "-i", w.lab.KeyPath()); r.exit != 0 {
		w.t.Fatalf("got %+v, want exit 0", r)
	}

	return h, names
}

func (w *world) awaitBatch(id, what string, reached func(wire.Batch) bool) (b wire.Batch) {
	w.t.Helper()
	w.poll(what, func() error {
		b = wire.Batch{}
		r := w.run("fleet", "order", "show", id, "--json")
		if json.Unmarshal([]byte(r.out), &b) != nil || !reached(b) {
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	return b
}

// TestRolloutGuideWorks types the commands of docs/guides/orders.md twice, because they are safe to repeat.
func TestRolloutGuideWorks(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.startTeam()
	h, names := w.installAccounts(3)

	page, err := os.ReadFile("../../../docs/guides/orders.md")
	if err != nil {
		t.Fatal(err)
	}

	system := *w
	system.bin = "/bin"
	once := strings.Join(commandBlocks(string(page)), "\n") + "\n"
	r := system.run("sh", "-euc", "cd "+w.dir+"\n"+once+once)
	if r.exit != 0 || !strings.Contains(r.out, "upgrade.sh") {
		t.Fatalf(`run: got %+v, want exit 0 and r.out containing "upgrade.sh"`, r)
	}

	for _, name := range names {
		if release := w.sh(h, name, "cat ~/site/release"); release != "42\n" || !strings.Contains(r.out, name+": now at 42\n") {
			t.Errorf("%s has release %q: %s", name, release, r)
		}
	}

	w.patchesPair(h, string(page), names[0], names[1])
	t.Run("daily guides", func(t *testing.T) { w.as(t).followsDailyGuides(h, names) })
}

// patchesPair runs the guide's script for database pairs. The machines are accounts of one host, so they do not reboot.
func (w *world) patchesPair(h *lab.Host, page, a, b string) {
	_, recipe, _ := strings.Cut(page, "\n### Patch database pairs\n")
	_, recipe, _ = strings.Cut(recipe, "```text\n")
	recipe, _, _ = strings.Cut(recipe, "```")
	script := w.saveScript("pairs.sh", "cd "+w.dir+"\n"+strings.ReplaceAll(recipe, " --reboot", ""))
	w.must("fleet", "label", a, "group.db=yes", "half=a")
	w.must("fleet", "label", b, "group.db=yes", "half=b")
	w.saveScript("in-sync.sh", "true")
	w.saveScript("patch.sh", "id -un >>/tmp/patched; test ! -e /tmp/broken")
	system := *w
	system.bin = "/bin"

	w.sh(h, "root", "install -m 666 /dev/null /tmp/patched; touch /tmp/broken")
	if r := system.run("sh", script, "pairs-1"); r.exit == 0 {
		w.t.Errorf("the script ignores a failed patch: %s", r)
	}
	w.sh(h, "root", "rm /tmp/broken")
	for range 2 {
		system.must("sh", script, "pairs-2")
	}
	if got, want := strings.Fields(w.sh(h, "root", "cat /tmp/patched")), []string{a, a, b}; !slices.Equal(got, want) {
		w.t.Errorf("the patch has run on %q, want %q", got, want)
	}
}

// A fifth of the machines is away. The CLI and a replica are killed while the canaries run. FLEET_ROLLOUT sets the
// number of machines.
func TestFailedCanaryStopsRolloutOnHosts(t *testing.T) { // R42
	t.Parallel()
	n, err := strconv.Atoi(cmp.Or(os.Getenv("FLEET_ROLLOUT"), "5"))
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t)
	replicas := w.startReplicas()
	h, names := w.installAccounts(n)
	away := names[:n/5]
	for _, name := range away {
		w.must("fleet", "stop", name)
	}
	script := "touch /tmp/ran.$(id -un)\nuntil [ -e /tmp/fail ]; do sleep 0.1; done\nexit 7\n"
	if err := os.WriteFile(w.dir+"/bad.sh", []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}

	cli := w.cmd(t.Context(), "fleet", "run", "-l", "env=prod", "--id", "bad", "--canary", "2", "--max-failed", "1", "--script", w.dir+"/bad.sh")
	if err := cli.Start(); err != nil {
		t.Fatal(err)
	}
	w.awaitBatch("bad", "two canaries", func(b wire.Batch) bool { return b.Counts.All == n && b.Counts.States[wire.OrderRunning] == 2 })
	cli.Process.Kill()
	cli.Wait()
	replicas[0].Process.Kill()
	replicas[0].Wait()
	w.sh(h, "root", "touch /tmp/fail")
	b := w.awaitBatch("bad", "the end", func(b wire.Batch) bool { return b.EndedAt != nil })

	// A later order runs only after the earlier one of its machine, so its end shows that no machine is behind.
	for _, name := range away {
		w.must("fleet", "start", name)
	}
	w.must("fleet", "run", "-l", "env=prod", "--id", "mark", "--detach", "--", "true")
	w.must("fleet", "order", "wait", "mark")
	if ran := strings.Fields(w.sh(h, "root", "ls /tmp/ran.*")); len(ran) != 2 || b.State != wire.BatchFailed || b.Counts.States[wire.OrderCancelled] != n-2 {
		t.Errorf("the script left %q: %+v", ran, b)
	}
}
