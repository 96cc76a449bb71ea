package patch

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

var (
	oldBuild = flag.String("old-build", "", "a program, for BenchmarkPatch")
	newBuild = flag.String("new-build", "", "a later build of that program")
)

// BenchmarkPatch measures the time to make a patch, and compares its bytes with those of rsync -z and zstd --patch-from.
func BenchmarkPatch(b *testing.B) {
	data := random(1, 50e6)
	b.Run("unchanged", func(b *testing.B) { compare(b, data, data) })
	b.Run("blocks", func(b *testing.B) { compare(b, data, withChangedBlocks(data)) })
	b.Run("rebuild", func(b *testing.B) {
		before, oldErr := os.ReadFile(*oldBuild)
		after, newErr := os.ReadFile(*newBuild)
		if oldErr != nil || newErr != nil {
			b.Skip("needs -old-build and -new-build")
		}
		compare(b, before, after)
	})
}

func compare(b *testing.B, before, after []byte) {
	base := files{"app": before}.archive()
	target := files{"app": after}.archive()
	var patch bytes.Buffer
	for b.Loop() {
		patch.Reset()
		if err := Make(b.Context(), &patch, section(base), section(target)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(len(after)), "whole-B")
	b.ReportMetric(float64(patch.Len()), "patch-B")

	dir := b.TempDir()
	for name, content := range (files{"old": before, "new": after}) {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(len(output(b, dir, "zstd", "-c", "--patch-from=old", "new"))), "zstd-B")
	stats := output(b, dir, "rsync", "-z", "--no-whole-file", "--ignore-times", "--no-human-readable", "--stats", "new", "old")
	var bothWays float64
	for _, found := range regexp.MustCompile(`Total bytes \w+: (\d+)`).FindAllSubmatch(stats, -1) {
		size, _ := strconv.ParseFloat(string(found[1]), 64)
		bothWays += size
	}
	b.ReportMetric(bothWays, "rsync-B")
}

func output(b *testing.B, dir, program string, args ...string) []byte {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		b.Fatalf("the command failed: program %v, %v", program, err)
	}
	return out
}
