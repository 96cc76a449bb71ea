//go:build integration

package clitest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/contrib/test/badlink"
	"fleet.example/fleet/contrib/test/port"
	depotd "fleet.example/fleet/core/depot/server"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/backup"
)

var agedMachines = flag.Int("aged-machines", 5, "how many of the 500 machines of BenchmarkAge get their orders and audit entries")

// BenchmarkAge runs the everyday commands 100 ms away from a server with a month and a year of history: 500 machines, ten builds
// a day that nobody has pruned, and an hourly job. It runs each command once, because some shorten the history.
//
// Orders and audit entries would take gigabytes, so only -aged-machines get them, and the plane's sizes are scaled up. The
// depot has all documents and records, but neither the builds' files nor output.
func BenchmarkAge(b *testing.B) {
	const machines = 500
	for _, days := range []int{30, 365} {
		b.Run(fmt.Sprint(days, "days"), func(b *testing.B) {
			team := newAgedTeam(b, machines)
			before := team.sizes()
			team.age(days, *agedMachines, 100*time.Millisecond)
			after := team.sizes()
			scaled := func(before, after float64) float64 { return before + (after-before)*machines/float64(*agedMachines) }
			b.ReportMetric(after.depot, "depot-MB")
			b.ReportMetric(scaled(before.store, after.store), "store-MB")
			b.ReportMetric(scaled(before.planeBackup, after.planeBackup)+after.depotBackup, "backup-MB")
			for _, line := range []string{"overview", "overview", "release ls", "order ls --machine kiosk-0 --limit 50", "order ls --machine kiosk-0",
				"order ls --json", publishLine("next"), "label kiosk-0 note=new", "release sync"} {
				r := team.fleet(line)
				b.Logf("%-40.40s %3d round trips %5.1f s, %5.2f s of CPU, %6d kB", line, r.Trips, r.took.Seconds(), r.cpu.Seconds(), r.DownBytes/1000)
			}
		})
	}
}

func TestCommandsDoNotSlowDownWithAge(t *testing.T) {
	const days = 20
	team := newAgedTeam(t, 2)
	team.age(days, 2, 0)
	// The number of answers is far above these limits if any of them comes for each version or batch.
	run := func(maxAnswers int, line string) agedResult {
		t.Helper()
		r := team.fleet(line)
		if r.Answers > maxAnswers {
			t.Errorf("fleet %s needs %d answers, want at most %d", line, r.Answers, maxAnswers)
		}
		return r
	}
	first := run(40, "overview")
	if again := run(40, "overview"); again.DownBytes > first.DownBytes/3 || !strings.Contains(again.out, "Nothing needs attention") {
		t.Errorf("the second overview downloads %d bytes, and the first %d:\n%s", again.DownBytes, first.DownBytes, again.out)
	}
	run(20, "release ls")

	const orders = days*batchesPerDay + 1
	for flags, want := range map[string]int{"--machine kiosk-0": orders + 1, "--jsonl": 2 * orders, "--limit 7": 8} {
		if got := strings.Count(run(20, "order ls "+flags).out, "\n"); got != want {
			t.Errorf("order ls %s prints %d lines, want %d", flags, got, want)
		}
	}
	var list wire.Orders
	if err := json.Unmarshal([]byte(run(20, "order ls --json").out), &list); err != nil || len(list.Orders) != 2*orders {
		t.Errorf("the document has %d orders: %v", len(list.Orders), err)
	}

	run(60, publishLine("next"))
	run(40, "release sync --dry-run")
	run(40, "label kiosk-0 note=new --dry-run")
	if got := len(team.onShelf("/version.")); got != days*buildsPerDay+2 {
		t.Errorf("after reads, dry runs and a job, the depot has %d versions", got)
	}
	run(40, "label kiosk-0 note=new")
	if got := len(team.onShelf("/version.")); got != 40 {
		t.Errorf("after a member has signed, the depot has %d versions", got)
	}
	run(30, "release sync")
}

func TestListingSkipsOldVersionsButNoticesTheirLoss(t *testing.T) { // R53
	team := newAgedTeam(t, 2)
	team.age(7, 2, 0)
	whole := team.fleet("release ls --json")
	caches, _ := filepath.Glob(team.dir + "/home/.local/state/fleet/teams/*/release-documents/till.json")
	if len(caches) != 1 {
		t.Fatalf("want one cache of all documents, found %q", caches)
	}
	team.check(os.Remove(caches[0]))
	if short := team.fleet("release ls --json"); short.out != whole.out || short.DownBytes > whole.DownBytes/3 {
		t.Errorf("without the old documents, the list should be the same and cheap; it downloads %d of %d bytes:\n%s\nwant:\n%s",
			short.DownBytes, whole.DownBytes, short.out, whole.out)
	}

	team.fleet(publishLine("next"))
	if out := team.fleet("release ls --json").out; !strings.Contains(out, `"next"`) || strings.Contains(out, `"problem"`) {
		t.Errorf("the list should show the new version, and no problem:\n%s", out)
	}
	if _, err := os.Stat(caches[0]); err == nil {
		t.Error("a new version should not make the list read all documents again")
	}

	versions := team.onShelf("/version.")
	slices.SortFunc(versions, func(x, y shelved) int { return strings.Compare(x.label.text("path"), y.label.text("path")) })
	team.plane.stopDepot()
	team.check(os.Remove(fmt.Sprintf("%s/depot/shelves/%x", team.dir, sha256.Sum256([]byte(versions[3].label.text("path"))))))
	team.restartDepot()
	if out := team.fleet("release ls --json").out; !strings.Contains(out, "release_missing") {
		t.Errorf("the list should report that the depot lost an old version:\n%s", out)
	}
}

// agedTeam is a member, a job and their server.
type agedTeam struct {
	testing.TB
	dir          string
	plane        *plane
	depotAddr    string
	depotListens string // the address behind the relay
	distance     badlink.Distance
}

func (a *agedTeam) check(err error) {
	a.Helper()
	if err != nil {
		a.Fatal(err)
	}
}

func publishLine(version string) string {
	return "run -l role=kiosk --release till=" + version + " --file app --script deploy.sh --detach"
}

// newAgedTeam returns a team whose machines have installed the job's first version.
func newAgedTeam(t testing.TB, machines int) *agedTeam {
	a := &agedTeam{TB: t, dir: t.TempDir()}
	getenv := func(name string) string { return map[string]string{"HOME": a.dir + "/home"}[name] }
	p, err := newPlane(t.Context(), a.dir+"/plane")
	a.check(err)

	a.plane = p
	t.Cleanup(p.stop)

	a.check(p.save(t.Context(), getenv))
	for _, name := range []string{"key", "ci.key"} {
		a.check(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(a.dir, name)).Run())
	}

	for _, name := range []string{"app", "deploy.sh"} {
		a.check(os.WriteFile(filepath.Join(a.dir, name), []byte("#!/bin/sh\n"), 0o600))
	}

	a.fleet("person add dana --role owner --out invitation")
	a.fleet("login --key key --invite-file invitation")
	use, stop, err := startDepot(a.dir+"/depot", a.dir+"/key.pub")
	a.check(err)

	p.stopDepot = stop
	t.Cleanup(func() { p.stopDepot() })

	a.depotAddr = strings.TrimPrefix(use[2], "https://")
	a.fleet(strings.Join(use, " "))
	a.fleet("team init team")
	a.fleet("team add ci --key ci.key.pub --allow-release till --allow-files --allow-script deploy.sh --invite ci.invite")
	for i := range machines {
		a.check(p.addKiosk(t.Context(), getenv, fmt.Sprint("kiosk-", i)))
	}

	a.fleet("team save --all")
	a.fleet("label --all role=kiosk")
	a.fleet(publishLine("first"))
	var group errgroup.Group
	group.SetLimit(8)

	for name := range p.machines {
		group.Go(func() error {
			_, err := p.install(t.Context(), name, "")
			return err
		})
	}

	a.check(group.Wait())
	a.fleet(publishLine("first")) // records the results, as a job does that waits for them
	return a
}

// age gives the server its history, and starts it again at a distance.
func (a *agedTeam) age(days, machines int, roundTrip time.Duration) {
	p := a.plane
	p.stop()
	p.stopDepot()
	a.addVersionsAndRecords(days)
	a.addOrders(days, machines)
	a.distance.RoundTrip = roundTrip

	behindRelay := func(addr string) string {
		target, err := port.Reserve()
		a.check(err)
		a.distance.Relay(a, addr, target)
		return target
	}

	p.addr = behindRelay(p.addr)
	a.check(p.start(a.Context(), steady))
	a.depotListens = behindRelay(a.depotAddr)
	a.restartDepot()
	a.fleet("wait kiosk-0 --for present") // a plane listens before it has opened its store
}

func (a *agedTeam) restartDepot() {
	_, stop, err := startDepotAt(a.depotListens, a.dir+"/depot", a.dir+"/key.pub")
	a.check(err)
	a.plane.stopDepot = stop
}

type agedResult struct {
	badlink.Counts
	out       string
	took, cpu time.Duration
}

// fleet runs a command without a mux. The job publishes till, each time in an empty home, and the member runs all others.
func (a *agedTeam) fleet(line string) agedResult {
	a.Helper()
	cmd := exec.Command(bin("fleet-host"), strings.Fields("--no-mux "+line)...)
	cmd.Dir = a.dir

	cmd.Env = []string{"PATH=" + binaries, "HOME=" + a.dir + "/home", "XDG_RUNTIME_DIR=" + port.SocketDir(a)}
	if strings.Contains(line, "--release till=") {
		cmd.Env = append(cmd.Env, "HOME="+a.TempDir(), "FLEET_SIGN_KEY=ci.key", "FLEET_INVITE_FILE=ci.invite")
	}

	var notes bytes.Buffer
	cmd.Stderr = &notes
	a.distance.Take()
	began := time.Now()

	out, err := cmd.Output()
	if err != nil || strings.Contains(notes.String(), "fleet: ignoring") || strings.Contains(notes.String(), "fleet: cannot") {
		a.Fatalf("fleet %s: %v: %.2000s%.2000s", line, err, out, &notes)
	}

	return agedResult{a.distance.Take(), string(out), time.Since(began), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()}
}

// serverSizes has megabytes.
type serverSizes struct{ depot, store, depotBackup, planeBackup float64 }

// megabytes counts what is written to it.
type megabytes float64

func (m *megabytes) Write(p []byte) (int, error) {
	*m += megabytes(len(p)) / 1e6
	return len(p), nil
}

func (a *agedTeam) sizes() (s serverSizes) {
	s.depot, s.depotBackup = a.backUp(func(w io.Writer) error { return depotd.Backup(w, a.dir+"/depot") })
	_, s.planeBackup = a.backUp(func(w io.Writer) error {
		cmd := exec.Command(bin("planed"), "save-part", "--data", a.plane.dir)
		cmd.Stdout = w
		return cmd.Run()
	})

	var status admin.Status
	text, err := exec.Command(bin("planed"), "status", "--json", "--data", a.plane.dir).Output()
	a.check(err)
	a.check(json.Unmarshal(text, &status))
	s.store = float64(status.StoreBytes) / 1e6
	return s
}

// backUp returns the size of one part of a server's backup, before and after it is compressed.
func (a *agedTeam) backUp(save func(io.Writer) error) (plain, compressed float64) {
	key, err := recoverykey.New(a.plane.pin)
	a.check(err)
	w, err := backup.NewWriter((*megabytes)(&compressed), key.AgeRecipient)
	a.check(err)
	part, err := os.CreateTemp(a.dir, "part")
	a.check(err)
	defer os.Remove(part.Name())
	defer part.Close()

	a.check(save(io.MultiWriter(part, (*megabytes)(&plain))))
	_, err = part.Seek(0, io.SeekStart)
	a.check(err)
	a.check(w.AddTarUnderDir("part", part))
	a.check(w.SignAndClose(func(digest string) ([]byte, error) {
		return exec.Command(bin("planed"), "sign-backup", "--data", a.plane.dir, digest).Output()
	}))
	return plain, compressed
}
