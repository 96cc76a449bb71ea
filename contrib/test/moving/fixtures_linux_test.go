//go:build integration

package moving_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/wallclock"
	"fleet.example/fleet/core/protocol/wire"
)

// TestFixturesOfReleasesOpenWhole starts the current programs on the files that each release's plane, depot, agent and
// workstation left behind. They must report what the release reported, and continue its work. Their clock is set back
// to the day of the fixture, so that nothing in it expires.
//
// With -update and FLEET_RELEASES=all, the released programs write the fixtures again.
func TestFixturesOfReleasesOpenWhole(t *testing.T) {
	t.Parallel()
	current := t.TempDir()
	if err := wallclock.Build(t.Context(), current, "fleet", "fleet-host", "planed", "depotd", "agentd", "agentd-shim"); err != nil {
		t.Fatal(err)
	}

	released.Each(t, released.All, func(t *testing.T, release released.Release) {
		t.Parallel()
		if golden.Updating() {
			t.Run("write", func(t *testing.T) {
				old := release.Need(t)
				newFixture(t, release, old.Bin, old.AgentDir).write()
			})
		}
		t.Run("open", func(t *testing.T) { newFixture(t, release, current, current).open() })
	})
}

// fixture is a world at a fixed path and address, because the stored data contains both.
type fixture struct {
	*world
	release          released.Release
	archive          string
	depotd, depotURL string
	depot            *process
	box              *agent
}

// recording is what a release reported about its own data.
type recording struct {
	At      time.Time
	Outputs map[string]string // by the arguments of fleet
}

func newFixture(t *testing.T, release released.Release, bin, agentDir string) *fixture {
	root := "/var/tmp/fleet-fixture-" + release.Name()
	if err := os.MkdirAll(root, 0o700); err != nil {
		t.Fatal(err)
	}

	unlock, err := programs.Lock(root) // another checkout may run this test at the same time
	if err != nil {
		t.Fatal(err)
	}

	host := fmt.Sprint("127.83.0.", slices.Index(released.All, release)+1)
	w := &world{t: t, root: root, data: root + "/plane", key: root + "/key", url: "https://" + host + ":18443",
		fleet: bin + "/fleet", planed: bin + "/planed", agentd: withoutBlockers(t, agentDir)}
	w.env = []string{"HOME=" + root + "/home", "PATH=" + bin + ":/usr/bin:/bin", "XDG_RUNTIME_DIR=" + root + "/run", "FLEET_UPDATES=never",
		programs.SilenceVariable(programs.Silence)}
	w.args = []string{"serve", "--data", w.data, "--listen", host + ":18443", "--check-interval", "1s", "--test-floor", "200ms"}

	f := &fixture{
		world:    w,
		release:  release,
		archive:  "testdata/" + release.Name() + ".tar.gz",
		depotd:   bin + "/depotd",
		depotURL: "https://" + host + ":18444",
	}

	f.sh(`find "$1" -mindepth 1 -delete; mkdir -m 700 "$1/home" "$1/run"`, root)
	t.Cleanup(func() {
		f.stop()
		if t.Failed() {
			t.Logf("the servers' log:\n%s", w.log.String())
		}
		os.RemoveAll(root)
		unlock()
	})

	return f
}

func (f *fixture) has(oldest released.Release) bool {
	return slices.Contains(released.Since(oldest), f.release)
}

func (f *fixture) sh(script string, args ...string) {
	f.t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		f.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// serveDepot returns the arguments with which fleet uses the depot.
func (f *fixture) serveDepot() (use []string) {
	log := new(programs.Output)
	f.depot = run(f.t, log, f.env, f.depotd, "serve", "--data", f.root+"/depot", "--listen", strings.TrimPrefix(f.depotURL, "https://"),
		"--url", f.depotURL, "--signers", f.key+".pub")

	f.poll("the depot", func() error {
		_, line, found := strings.Cut(log.String(), "  fleet ")
		if !found {
			return errorf("it printed %q", log.String())
		}
		use = strings.Fields(line)
		return nil
	})

	return use
}

func (f *fixture) stop() {
	if f.box != nil {
		f.box.stop()
	}
	f.run("", "fleet", "mux", "stop")
	f.plane.end(syscall.SIGTERM)
	f.depot.end(syscall.SIGTERM)
	f.plane, f.depot = nil, nil
}

func (f *fixture) write() {
	newKey(f.t, f.key)
	var plane wire.PlaneInitResult
	if err := json.Unmarshal([]byte(f.must(f.planed, "init", "--data", f.data, "--url", f.url, "--owner", "dana", "--json")), &plane); err != nil {
		f.t.Fatal(err)
	}

	f.serve()
	f.must("fleet", "login", f.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile, "--key", f.key)
	reports := f.work()

	record := recording{Outputs: map[string]string{}}
	for _, args := range reports {
		record.Outputs[args] = f.must("fleet", strings.Fields(args)...)
	}

	f.must(f.planed, "backup", "--data", f.data, f.root+"/backup.db")
	f.stop()
	record.At = time.Now()

	text, err := json.Marshal(record)
	if err == nil {
		err = os.WriteFile(f.root+"/recording.json", text, 0o600)
	}
	if err != nil {
		f.t.Fatal(err)
	}

	// The reserves are megabytes of random bytes, which the programs create again.
	f.sh(`(cd "$1"; rm -rf run box/r box/d/current box/d/disk-reserve depot/reserve)
tar -C "$1" --owner 0 --group 0 --numeric-owner -czf "$2" .`, f.root, f.archive)
}

// work uses the features of the release, and returns the commands that report on the result.
func (f *fixture) work() (reports []string) {
	fleet := func(args string) {
		f.t.Helper()
		f.must("fleet", strings.Fields(strings.ReplaceAll(args, "ROOT", f.root))...)
	}

	f.box = f.agentForOrders("box")
	fleet("label box env=prod")
	fleet("rotate box --wait")
	fleet("person add ola --out ROOT/ola.invite")

	reports = []string{"ls --json", "show box --json", "person ls --json", "audit --json"}
	if f.has(released.Second) {
		address := f.must(f.agentd, "id", "--audience", "--data", f.box.data, "--runtime", f.box.run)
		fleet("host audience box " + address)
		fleet("order submit box --id finished --wait -- true")
		reports = append(reports, "order ls --json", "order show box/finished --json")
	}

	if f.has(released.Third) {
		f.must("fleet", f.serveDepot()...)
		fleet("team init ROOT/team")
		newKey(f.t, f.root+"/mo")
		fleet("team add mo --key ROOT/mo.pub")
		fleet("admit spare --out ROOT")
		fleet("run box --id greeting -- echo hello")
		reports = append(reports, "team status --json", "order output box/greeting")
	}

	if f.has(released.Fourth) {
		f.sh(`echo 'cat menu' >"$1/deploy.sh"; echo tea >"$1/menu"`, f.root)
		fleet("run box --release till=v1 --script ROOT/deploy.sh --file ROOT/menu")
		reports = append(reports, "release ls --json", "release ls till --json")
	}

	f.box.stop()
	if f.has(released.Second) {
		fleet("order submit box --id waiting -- touch ROOT/ran")
	}

	return reports
}

func (f *fixture) open() {
	f.sh(`tar -C "$1" --no-same-owner -xpzf "$2"; ln -s "$3" "$1/box/d/current"`, f.root, f.archive, filepath.Dir(f.agentd))
	var record recording
	if err := json.Unmarshal([]byte(readFile(f.t, f.root+"/recording.json")), &record); err != nil {
		f.t.Fatal(err)
	}

	clock, err := wallclock.New(f.root + "/run")
	if err == nil {
		err = clock.Set(time.Until(record.At) + 2*time.Second)
	}
	if err != nil {
		f.t.Fatal(err)
	}

	f.env = append(f.env, clock.Env())
	f.must(f.planed, "check", "--data", f.data)
	f.serve()
	if f.has(released.Third) {
		f.serveDepot()
	}

	for args, before := range record.Outputs {
		for _, loss := range losses("", decoded(before), decoded(f.must("fleet", strings.Fields(args)...))) {
			f.t.Errorf("fleet %s: %s", args, loss)
		}
	}

	f.box = &agent{w: f.world, name: "box", data: f.root + "/box/d", run: f.root + "/box/r"}
	f.box.start()
	f.must("fleet", "rotate", "box", "--wait")
	if f.has(released.Second) {
		f.must("fleet", "order", "wait", "box/waiting")
		f.sh(`test -e "$1/ran"`, f.root)
	}
	if f.release == released.Fourth {
		f.run("", "fleet", "team", "upgrade", "--yes") // its sync needs an installed agent; the release below shows the upgrade
	}
	if f.has(released.Fourth) {
		f.must("fleet", "run", "box", "--release", "till=v2", "--", "true")
		f.must("fleet", "release", "back", "till", "--yes")
	}
	f.must("fleet", "audit", "verify")
	f.stop()
	f.must(f.planed, "restore", "--data", f.data, "--accept-lost-deletions", f.root+"/backup.db")
}

// decoded returns a JSON document's value, or the text itself if it is not JSON.
func decoded(text string) (value any) {
	if json.Unmarshal([]byte(text), &value) != nil {
		return text
	}
	return value
}

// liveFields depend on the time of the report, so only their types are compared.
var liveFields = []string{"presence", "plane_time", "last_check_age_s"}

// losses lists the values in an old report that a new one omits or changes. The new one may contain more.
func losses(path string, old, now any) (all []string) {
	if old == nil {
		return nil
	}
	if reflect.TypeOf(old) != reflect.TypeOf(now) {
		return []string{fmt.Sprintf("%s was %v, and is now %v", path, old, now)}
	}
	if slices.Contains(liveFields, filepath.Base(path)) {
		return nil
	}

	switch old := old.(type) {
	case map[string]any:
		for name, value := range old {
			all = append(all, losses(path+"/"+name, value, now.(map[string]any)[name])...)
		}
	case []any:
		items := now.([]any)
		if len(items) < len(old) {
			return []string{fmt.Sprintf("%s had %d items, and now has %d", path, len(old), len(items))}
		}
		for i, value := range old {
			all = append(all, losses(fmt.Sprint(path, "/", i), value, items[i])...)
		}
	default:
		if old != now {
			return []string{fmt.Sprintf("%s was %v, and is now %v", path, old, now)}
		}
	}

	return all
}
