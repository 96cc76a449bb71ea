//go:build integration

package moving_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// BenchmarkCollectBytes compares a machine's IP bytes to and from the plane and the depot during fleet run --only-new with the bytes
// of rsync -az in both directions. A day brings 24 files and 20 kB more in a log of 2 MB. A night of rotation renames 14 logs of 440 kB.
func BenchmarkCollectBytes(b *testing.B) {
	for _, count := range []int{1000, 10_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) { compareCollectWithRsync(b, count) })
	}
}

func compareCollectWithRsync(b *testing.B, count int) {
	w := newWorldOf(b, "planed", withoutBlockers(b, bin))
	a := w.addressedAgent("box")
	a.stop()
	toPlane := w.meter(time.Hour)

	front, back := freeAddr(b), freeAddr(b)
	depot := run(b, &w.log, w.env, "depotd", "serve", "--data", w.root+"/depot", "--listen", back, "--url", "https://"+front, "--signers", w.key+".pub")
	toDepot := w.meterAt(front, back, time.Hour, func() { depot.end(syscall.SIGKILL) })
	w.poll("the depot", func() error {
		use := regexp.MustCompile(`fleet (depot use .*)`).FindStringSubmatch(w.log.String())
		if use == nil {
			return errorf("it has printed %q", w.log.String())
		}
		w.must("fleet", strings.Fields(use[1])...)
		return nil
	})

	isMachine := func(c net.Conn) bool { return isConnectionOf("agentd", c) }
	toPlane.countOnly(isMachine)
	toDepot.countOnly(isMachine)
	a.start()

	random := rand.New(rand.NewPCG(1, 1))
	start := time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)
	appendReadings := func(name string, hour, lines int) {
		path := w.root + "/data/" + name
		os.MkdirAll(filepath.Dir(path), 0o700)
		text, _ := os.ReadFile(path)
		at := start.Add(time.Duration(hour) * time.Hour)
		for i := range int64(lines) {
			text = fmt.Appendf(text, "%d,%.2f,%.1f\n", at.Unix()+i, 10+10*random.Float64(), 10+80*random.Float64())
		}
		writeText(b, path, string(text))
		os.Chtimes(path, at, at)
	}
	addHours := func(from, to, logLines int) {
		for hour := from; hour < to; hour++ {
			appendReadings(start.Add(time.Duration(hour)*time.Hour).Format("2006/01/2006-01-02T15.csv"), hour, 200)
		}
		appendReadings("log.csv", to, logLines)
	}
	source := "/data"
	report := func(row string) (fleet, rsync float64) {
		before := toPlane.total() + toDepot.total()
		w.must("fleet", "run", "-qn", "box", "--fetch", w.root+source, "--to", w.root+"/copy", "--only-new")
		fleet = float64(toPlane.total() + toDepot.total() - before)
		b.ReportMetric(fleet, row+"-B")
		stats := w.must("/usr/bin/env", "rsync", "-az", "--no-whole-file", "--no-human-readable", "--stats", w.root+source, w.root+"/rsync")
		b.ReportMetric(rsyncBytes(stats), row+"-rsync-B")
		w.must("/usr/bin/env", "diff", "-r", w.root+source, w.root+"/copy/box"+source)
		return fleet, rsyncBytes(stats)
	}

	addHours(1, count, 91_000)
	report("first")
	report("idle")
	addHours(count, count+24, 910)
	report("day")

	source = "/logs"
	os.Mkdir(w.root+source, 0o755)
	writeText(b, w.root+"/rotate.conf", w.root+"/logs/pump.log {\nrotate 14\ncompress\ndelaycompress\ncreate\n}\n")
	for day := range 15 {
		if day == 14 {
			report("logs")
		}
		appendReadings("../logs/pump.log", 24*day, 20_000)
		w.must("/usr/sbin/logrotate", "-f", "-s", w.root+"/rotated", w.root+"/rotate.conf")
	}
	if fleet, rsync := report("rotation"); fleet > rsync/2 {
		b.Errorf("a night of rotation cost %.0f bytes, and %.0f with rsync", fleet, rsync)
	}
	b.ReportMetric(0, "ns/op")
}

// isConnectionOf reports whether a program with this name has the other end of a loopback connection.
func isConnectionOf(program string, c net.Conn) bool {
	table, _ := os.ReadFile("/proc/net/tcp")
	row := fmt.Sprintf(`:%04X \w+:%04X 01 (?:\S+ +){5}(\d+)`, c.RemoteAddr().(*net.TCPAddr).Port, c.LocalAddr().(*net.TCPAddr).Port)
	inode := regexp.MustCompile(row).FindSubmatch(table)
	return inode != nil && slices.ContainsFunc(must(filepath.Glob("/proc/[0-9]*/fd/*")), func(descriptor string) bool {
		if target, _ := os.Readlink(descriptor); target != "socket:["+string(inode[1])+"]" {
			return false
		}
		exe, _ := os.Readlink(filepath.Join(descriptor, "../../exe"))
		return filepath.Base(exe) == program
	})
}
