//go:build integration

package moving_test

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// BenchmarkSoak compares machines in a soak with machines at rest: the bytes that reach their disks, and their IP bytes.
// Each machine has two health checks. The script that verifies prints a line, and the order has a depot. One iteration takes twelve minutes, in which the
// machine with the longer interval renews its order once. The benchmark needs root.
func BenchmarkSoak(b *testing.B) {
	type subject struct {
		*world
		name, interval string
		soaks          bool
		link           *meter
		written        func() int
		disk, traffic  int // at the start of the measurement
	}

	subjects := []*subject{{name: "rest"}, {name: "soak", soaks: true}, {name: "rest-2m", interval: "2m"}, {name: "soak-2m", interval: "2m", soaks: true}}
	for _, s := range subjects {
		s.world = defaultWorld(b)
		s.agentd = withoutBlockers(b, bin)
		s.link = s.meter(5 * time.Second)
		s.written = mountDisk(b, s.root+"/box")

		box := s.addressedAgent("box")
		for _, check := range []string{"disk", "till"} {
			if err := programs.WriteExecutable(box.data+"/"+agentpath.HealthChecksDir+"/"+check, []byte("#!/bin/sh\necho fine\n")); err != nil {
				b.Fatal(err)
			}
		}

		s.startDepot()
		if s.interval != "" {
			s.must("fleet", "label", "box", "fleet.interval="+s.interval)
		}

		if s.soaks {
			healthy := s.root + "/healthy.sh"
			if err := os.WriteFile(healthy, []byte("echo the till answers\n"), 0o600); err != nil {
				b.Fatal(err)
			}
			s.must("fleet", "run", "box", "--sign-key", s.key, "--detach", "--verify", healthy, "--soak", "24h", "--", "true")
		}
	}

	mustSoak := func(s *subject) {
		s.poll("the soak", func() error {
			if list := s.must("fleet", "order", "ls"); s.soaks && !strings.Contains(list, "running ("+wire.PhaseSoak+")") {
				return errorf("%s", list)
			}
			return nil
		})
	}

	for _, s := range subjects {
		mustSoak(s)
	}

	time.Sleep(45 * time.Second) // the machines upload the first lines, and learn their intervals
	for _, s := range subjects {
		s.disk = s.written()
		s.traffic = s.link.total()
	}

	const iteration = 12 * time.Minute
	for b.Loop() {
		time.Sleep(iteration)
	}

	hours := float64(b.N) * iteration.Hours()
	b.ReportMetric(0, "ns/op")
	for _, s := range subjects {
		b.ReportMetric(float64(s.written()-s.disk)/hours*24/1e6, s.name+"-disk-MB/day")
		b.ReportMetric(float64(s.link.total()-s.traffic)/hours/1e3, s.name+"-IP-kB/h")
		mustSoak(s)
	}
}

// mountDisk mounts a new ext4 file system at dir. written() flushes it, and returns the bytes that its device has got so far,
// which include the file system's journal.
func mountDisk(b *testing.B, dir string) (written func() int) {
	const script = `mkdir "$0" && mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "$1" 256M && mount -o loop "$1" "$0"`
	if out, err := exec.Command("sh", "-c", script, dir, b.TempDir()+"/image").CombinedOutput(); err != nil {
		b.Skipf("cannot mount an image: %v: %s", err, out)
	}

	root, err := os.Open(dir)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		root.Close()
		unix.Unmount(dir, unix.MNT_DETACH)
	})

	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		b.Fatal(err)
	}

	return func() int {
		const writeSectors, sector = 6, 512 // see Documentation/block/stat.rst of Linux
		unix.Syncfs(int(root.Fd()))
		fields := strings.Fields(readFile(b, fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev))))
		sectors, err := strconv.Atoi(fields[writeSectors])
		if err != nil {
			b.Fatal(err)
		}
		return sectors * sector
	}
}
