//go:build integration

// The post-quantum key exchange would slow down thousands of handshakes.
//
//go:debug tlsmlkem=0
package year

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
)

var (
	seeds     = flag.String("seeds", "1-4", "play the year with this seed, or with the seeds FIRST-LAST")
	hands     = flag.Int("hands", 4, "how many seeds share all events; with 1, each year has all of them")
	showStory = flag.Bool("story", false, "with -v, also print the story of a seed that passes")
)

func TestMain(m *testing.M) {
	programs.IgnoreInstalled()
	debug.SetGCPercent(400)
	os.Unsetenv("HTTPS_PROXY")
	os.Unsetenv("https_proxy")
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		panic("a request has left the simulated network, because it lacks the context of its command")
	}}
	os.Exit(m.Run())
}

// The seeds cannot run in parallel, because each command changes the working directory.
func TestYear(t *testing.T) {
	from, to, _ := strings.Cut(*seeds, "-")
	first, firstErr := strconv.Atoi(from)
	last, lastErr := strconv.Atoi(cmp.Or(to, from))
	if firstErr != nil || lastErr != nil || first < 1 || last < first || *hands < 1 {
		t.Fatal("-seeds must be N or FIRST-LAST, and all numbers at least 1")
	}

	total := map[string]int{}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, seed, func(w *world) {
				w.playYear(*hands)
				total["years"]++
				for kind, n := range w.counts {
					total[kind] += n
				}
			})
		})
	}

	for _, kind := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%6d %s", total[kind], kind)
	}

	if first == 1 && last >= max(*hands, len(slips)) && total["years"] == last {
		requireAllKinds(t, total)
	}
}

// Some faults need a long history, so these years have all events. Each gets a process of its own, so that they run in parallel.
func TestFullYears(t *testing.T) {
	tier.BeforeRelease(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	for _, seed := range []int{1101, 1102, 1103, 1104, 1105, 1109, 1114, 1143} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			out, err := exec.CommandContext(t.Context(), program, "-test.run=^TestYear$", "-test.v", "-hands=1", fmt.Sprint("-seeds=", seed)).CombinedOutput()
			if err != nil || !strings.Contains(string(out), fmt.Sprint("--- PASS: TestYear/", seed)) {
				t.Errorf("simulated year: got error %v, output %s; want a pass", err, out)
			}
		})
	}
}

func requireAllKinds(t *testing.T, counts map[string]int) {
	for _, e := range slices.Concat(events, slips, restrictions, outages) {
		if counts["event: "+e.name] == 0 {
			t.Errorf("no year had the event %q", e.name)
		}
	}
	for _, kind := range certainCounts {
		if counts[kind] == 0 {
			t.Errorf("no year has counted %q", kind)
		}
	}
}

func inWorld(t *testing.T, seed int, play func(*world)) {
	dir := memoryDir(t)
	t.Chdir(dir)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, dir)
		defer w.close()
		play(w)
	})
}

// memoryDir prefers a tmpfs, because the programs flush thousands of files.
func memoryDir(t *testing.T) string {
	if info, err := os.Stat("/dev/shm"); err == nil && info.Mode().Perm() == 0o777 {
		t.Setenv("TMPDIR", "/dev/shm")
	}
	return t.TempDir()
}
