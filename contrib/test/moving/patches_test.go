//go:build integration

package moving_test

import (
	"crypto/rand"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// patchSituation is a download that needs a patch which the version's publisher could not have made.
type patchSituation struct{ name, machine, from, to string }

// playPatchSituations calls observe after each situation. Versions differ in two bytes of a random file of this size, and
// build writes one of them to w.app.
func playPatchSituations(t testing.TB, size int, observe func(w *buildWorld, s patchSituation, build func(version string))) {
	w := newBuildWorld(t, "clinic", "dairy")
	w.buildPatcher()
	content := make([]byte, size)
	rand.Read(content)
	build := func(version string) { writeText(t, w.app, version+string(content)) }
	byUser := func(version string) {
		build(version)
		w.must("fleet", "run", "--all", "--release", "till="+version, "--file", w.app, "--script", w.script)
	}
	byJob := func(version string) string {
		build(version)
		return w.jobSends(0, "--all", "--release", "till="+version)
	}
	freeze := func() { w.must("fleet", "label", "clinic", "fleet.freeze=till") }
	thaw := func() { w.must("fleet", "label", "clinic", "fleet.freeze-") }

	byUser("v1")
	const grant = "fleet team add ci --keep-limits --allow-patches"
	w.wantText(byJob("v2"), grant)
	if got := w.lastDownload("dairy").DownloadedTotal.ReceivedBytes; got < int64(size) {
		t.Errorf("a job without --allow-patches made a patch from a user's files: %d bytes", got)
	}
	w.must("fleet", strings.Fields(grant)[1:]...)
	w.must("fleet", "team", "sync")
	byUser("v3")
	if said := byJob("v4"); strings.Contains(said, "whole version") {
		t.Errorf(`byJob("v4"): got %q, want text without "whole version"`, said)
	}
	observe(w, patchSituation{"job-after-user", "dairy", "v3", "v4"}, build)

	freeze()
	byUser("v5")
	byUser("v6")
	thaw()
	observe(w, patchSituation{"rejoin", "clinic", "v4", "v6"}, build)

	w.must("fleet", "release", "back", "till", "--yes")
	observe(w, patchSituation{"back-to-skipped", "clinic", "v6", "v5"}, build)
}

func TestMissingPatchesAreMadeWithOrders(t *testing.T) { // R53
	t.Parallel()
	playPatchSituations(t, 200_000, func(w *buildWorld, s patchSituation, _ func(string)) {
		last := w.lastDownload(s.machine)
		if !last.Succeeded() || last.Release.Version != s.to {
			t.Fatalf("%s: the last order is %+v", s.name, last)
		}
		if got := last.DownloadedTotal.ReceivedBytes; got == 0 || got > 5000 {
			t.Errorf("%s: downloaded %d bytes, want a small patch", s.name, got)
		}
	})
}

// BenchmarkPatchBytes compares what a machine downloads in each situation with the bytes of rsync -z in both directions.
func BenchmarkPatchBytes(b *testing.B) {
	playPatchSituations(b, 8_000_000, func(w *buildWorld, s patchSituation, build func(string)) {
		b.ReportMetric(float64(w.lastDownload(s.machine).DownloadedTotal.ReceivedBytes), s.name+"-B")
		build(s.from)
		writeText(b, w.root+"/copy", readFile(b, w.app))
		build(s.to)
		stats := must(exec.Command("rsync", "-z", "--ignore-times", "--no-whole-file", "--no-human-readable", "--stats", w.app, w.root+"/copy").Output())
		b.ReportMetric(rsyncBytes(string(stats)), s.name+"-rsync-B")
	})
}

// rsyncBytes adds up both directions in the output of rsync --stats.
func rsyncBytes(stats string) (bothWays float64) {
	for _, found := range regexp.MustCompile(`Total bytes \w+: (\d+)`).FindAllStringSubmatch(stats, -1) {
		bothWays += must(strconv.ParseFloat(found[1], 64))
	}
	return bothWays
}
