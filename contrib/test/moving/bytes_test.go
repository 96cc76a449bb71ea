//go:build integration

package moving_test

import (
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
)

func TestEachMachineGetsItsOwnPatch(t *testing.T) { // R53
	tier.BeforeRelease(t)
	t.Parallel()
	w := newBuildWorld(t, "daily", "weekly")
	w.buildPatcher()

	// The repetitions are too far apart for DEFLATE, so only the patch from nothing finds them.
	random := make([]byte, 200_000)
	rand.Read(random)
	content := strings.Repeat(fmt.Sprintf("% x", random), 6)
	publish := func(version, machines string) string {
		writeText(t, w.app, version+content)
		return w.jobSends(0, machines, "--release", "till="+version)
	}

	w.wantText(publish("v1", "--all"), "2 machines download the whole version")
	if got := w.lastDownload("daily").DownloadedTotal.ReceivedBytes; got > 400_000 {
		t.Errorf("the first installation has taken %d bytes", got)
	}

	publish("v2", "daily")
	if said := publish("v3", "--all"); strings.Contains(said, "whole version") || strings.Contains(said, "full version") {
		t.Errorf(`publish("v3", "--all"): got %q, want text without "whole version" and without "full version"`, said)
	}

	for name := range w.agents {
		if got := w.lastDownload(name).DownloadedTotal.ReceivedBytes; got > 10_000 {
			t.Errorf("%s has downloaded %d bytes", name, got)
		}
	}
}

// An update by order is such a file, so it must reach the agents that are too old for fleet run.
func TestFilesAreCompressedForAgentsThatCanReadThem(t *testing.T) {
	t.Parallel()
	released.Each(t, released.Since(released.Third), func(t *testing.T, release released.Release) {
		t.Parallel()
		w := newWorldOf(t, "planed", withoutBlockers(t, release.Need(t).AgentDir))
		w.addressedAgent("box")
		w.startDepot()
		const size = 5_000_000
		writeText(t, w.root+"/app", strings.Repeat("text\n", size/5))

		const sizes = `exec >"$1"; grep -c text "$FLEET_FILES/app"; cat "$0"/slots/*/files.* | wc -c`
		var lines, stored int
		w.must("fleet", "order", "submit", "box", "--wait", "--file", w.root+"/app", "--", "sh", "-c", sizes, w.root+"/depot", w.root+"/sizes")
		fmt.Sscan(readFile(t, w.root+"/sizes"), &lines, &stored)
		if isPlain := stored > size; lines != size/5 || stored == 0 || isPlain != (release == released.Third) {
			t.Errorf("%d lines have travelled as %d bytes", lines, stored)
		}
	})
}

var appTree = flag.String("tree", "", "a directory with a JavaScript application, for BenchmarkReleaseBytes")

// BenchmarkReleaseBytes compares what a machine downloads of a real application with the bytes of rsync -z in both directions.
// One machine has its data on a disk with 1.1 GiB free, so the benchmark needs root.
func BenchmarkReleaseBytes(b *testing.B) {
	if *appTree == "" {
		b.Skip("needs -tree")
	}

	w := newBuildWorld(b, "daily", "weekly", "small", "late")
	w.buildPatcher()
	sh := func(script string) string {
		cmd := exec.Command("sh", "-ec", script, must(filepath.Abs(*appTree)))
		cmd.Dir = w.root
		return string(must(cmd.Output()))
	}

	small := w.agents["small"]
	small.stop()
	sh("d=" + small.data + "; mv $d data; mkdir $d; mount -t tmpfs -o size=1126m,mode=0700 fleet-lasting $d; cp -a data/. $d")
	defer sh("umount -l " + small.data)

	small.start()
	sh(`cp -a "$0" app; mkdir copies`)
	report := func(row, machine string) {
		stats := sh("rsync -az --delete --no-whole-file --no-human-readable --stats app/ copies/" + machine)
		b.ReportMetric(rsyncBytes(stats), row+"-rsync-B")
		b.ReportMetric(float64(w.lastDownload(machine).DownloadedTotal.ReceivedBytes), row+"-B")
	}

	publish := func(version, machines string) {
		w.must("fleet", "run", "--release", "till="+version, "-l", machines, "--file", w.app, "--", "true")
	}
	const change = `find app -name '*.js' | sort | awk 'NR % 100 == 0' | xargs -d '\n' sed -i "1a // $(date +%N)"`
	w.must("fleet", "label", "daily,weekly,small", "role=till")
	w.must("fleet", "label", "daily,small", "builds=all")

	publish("v1", "role=till")
	report("first", "daily")
	sh("cp -a app copies/weekly; cp -a app copies/small; " + change)
	publish("v2", "builds=all")
	report("small-disk", "small")
	sh(change)
	publish("v3", "role=till")
	report("skipped", "weekly")
	w.must("fleet", "label", "late", "role=till")
	report("joined-later", "late")

	bundle := w.root + "/" + strings.TrimSpace(sh(`find app -name '*.js' -printf '%s %p\n' | sort -n | tail -n 1 | cut -d' ' -f2-`))
	writeText(b, bundle, strings.Replace(readFile(b, bundle), "return", "return ", 500))
	publish("v4", "role=till")
	report("bundle", "weekly")
	writeText(b, strings.TrimSuffix(bundle, ".js")+"-5f3a9c.js", strings.Replace(readFile(b, bundle), "return", "return ", 500))
	os.Remove(bundle)
	publish("v5", "role=till")
	report("renamed-bundle", "weekly")
}
