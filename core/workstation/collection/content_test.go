package collection

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/protocol/wire"
)

// shell runs a script in the device's directory. Afterwards, the files that it has written are no longer fresh.
func (s *site) shell(script string) string {
	s.t.Helper()
	must(s.t, os.MkdirAll(s.device, 0o755))
	cmd := exec.Command("sh", "-ec", "PATH=$PATH:/usr/sbin\n"+script)
	cmd.Dir = s.device
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v: %s", script, err, out)
	}
	must(s.t, filepath.Walk(s.device, func(path string, info fs.FileInfo, err error) error {
		if err != nil || !info.Mode().IsRegular() || info.ModTime().Year() == 1970 {
			return err
		}
		s.clock++
		return os.Chtimes(path, time.Time{}, time.Unix(s.clock, 0))
	}))
	return string(out)
}

func (s *site) wantSameAsDevice() {
	s.t.Helper()
	s.shell("diff -r . " + s.path("moor/data"))
}

func need(t *testing.T, program string) {
	if exec.Command("sh", "-c", "PATH=$PATH:/usr/sbin; command -v "+program).Run() != nil {
		t.Skipf("%s is not installed; see contrib/setup.sh", program)
	}
}

func TestRotatedLogsTravelAndAreStoredOnce(t *testing.T) { // R62
	need(t, "logrotate")
	for _, mode := range []string{"create", "copytruncate", "create\ndateext\ndateformat -DAY", "create\ncompress\ndelaycompress"} {
		t.Run(mode, func(t *testing.T) {
			s := newSite(t)
			var former []string
			for day := range 5 {
				s.shell(fmt.Sprintf("seq %d0000 %[1]d2000 >>log", day+1))
				s.collect()
				config := s.device + "/log {\nrotate 9\n" + strings.ReplaceAll(mode, "DAY", fmt.Sprint(day)) + "\n}\n"
				must(t, os.WriteFile(s.device+".conf", []byte(config), 0o600))
				s.shell("echo late >>log; logrotate -f -s ../state ../data.conf")

				want := int64(len("late\n"))
				if packed, err := os.Stat(s.device + "/log.2.gz"); err == nil {
					want += packed.Size()
					former = append(former, s.files("moor/data")["log.1"]) // it now exists only compressed
				}
				if got := s.collect(); got.Bytes != want || got.HasMore {
					t.Errorf("day %d: got %d bytes, want %d", day, got.Bytes, want)
				}
				s.wantSameAsDevice()
			}
			s.wantKept(former...)
		})
	}
}

func TestRenamesAndCopies(t *testing.T) { // R62
	s := newSite(t)
	s.shell("seq 300 >a; seq 400 >b; seq 500 >c; echo 1 >small")
	s.collect()

	s.shell("mv a x; mv b a; mv x b; mv c d; echo 2 >>small; mv small small.1; echo 3 >small")
	archive := s.pack(filearchive.MaxBytes)
	if got := s.save(archive).Bytes; got != 6 || s.save(archive).HasMore {
		t.Errorf("%d bytes travelled, or the archive cannot be saved twice", got)
	}
	s.shell("cp -p d c; cp d e")
	s.collect()
	s.wantSameAsDevice()
	s.wantKept()
}

func TestFilesOfOneSizeAndTimeAreToldApart(t *testing.T) { // R62
	for _, tc := range []struct {
		name, times string
		losesIndex  bool
		runs        int
	}{
		{"same second", "b=5.2", false, 1},
		{"same second without an index", "b=5.2", true, 2},
		{"same time and a new name", "b=5.1; rm a; name=b", false, 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := newSite(t)
			s.shell("seq 100 400 >a; touch -d 1970-01-02T00:00:05.1 a")
			s.collect()
			if tc.losesIndex {
				must(t, s.root.WriteFile(indexDir+"/id", []byte("damaged"), 0o600))
			}

			s.shell("name=a; " + tc.times + "; seq 200 500 >$name; touch -d 1970-01-02T00:00:0$b $name")
			for run := 1; run <= tc.runs; run++ {
				if got := s.collect().HasMore; got != (run < tc.runs) {
					t.Fatalf("run %d: more remains: %v", run, got)
				}
			}
			s.shell("for f in *; do cmp $f " + s.path("moor/data") + "/$f; done")
		})
	}
}

func TestExistingCollectionIsNotFetchedAgain(t *testing.T) {
	s := newSite(t)
	s.shell("echo a >a; seq 300 >b")
	s.collect()
	must(t, s.root.RemoveAll(indexDir))

	s.shell("mv b c")
	if got := s.collect(); got.Bytes != 0 || got.HasMore || s.collect().FileCount != 0 || len(s.files("moor")) != 3 {
		t.Errorf("got %+v, want only hashes, once", got)
	}
}

func TestDiskThatIgnoresTimes(t *testing.T) {
	s := newSite(t)
	s.write("a", "a")
	s.collect()

	x := s.openIndex("id") // imitate such a disk
	e := x.entries["data/a"]
	e.LocalTime = 77e9
	x.put(e)
	must(t, errors.Join(x.store(), s.root.Chtimes("moor/data/a", time.Time{}, time.Unix(77, 0))))
	if got := s.collect(); got.FileCount != 0 {
		t.Errorf("%+v travelled again", got.Changes)
	}
}

func TestDatabaseAndCompanionsChangeTogether(t *testing.T) { // R62
	need(t, "sqlite3")
	const open = `sqlite3 m.db '.dbconfig no_ckpt_on_close on' 'pragma journal_mode=wal' 'create table if not exists t(n)' 'insert into t values (1)'`
	const closed = `sqlite3 m.db 'insert into t select value from generate_series(1, 3000)'`
	wantRows := func(s *site, want string) {
		s.t.Helper()
		if got := s.shell("rm -rf ../look; cp -r " + s.path("moor/data") + " ../look; sqlite3 ../look/m.db 'select count(*) from t'"); got != want+"\n" {
			s.t.Errorf("got %q rows, want %s", got, want)
		}
	}

	s := newSite(t)
	s.shell(open + "; echo text >notes; echo text >notes-journal")
	s.collect()
	s.shell("touch m.db") // the companions are confirmed
	s.collect()
	wantRows(s, "1")
	s.wantKept()

	s.shell(open)
	late := s.pack(filearchive.MaxBytes)
	s.shell(closed + "; rm notes-journal; echo other >notes")
	s.collect()
	wantRows(s, "3002")
	_, err := s.Save("id", bytes.NewReader(late), true)
	must(t, err)
	if got := slices.Sorted(maps.Keys(s.files("moor/data"))); !slices.Equal(got, []string{"m.db", "notes", "notes-journal"}) {
		t.Errorf("got the files %q", got)
	}

	s.shell(closed + "; " + open)
	if !s.save(s.pack(30_000)).HasMore {
		t.Fatal("the database was not cut")
	}
	wantRows(s, "3002")
	s.collect()
	wantRows(s, "6003")
}

func TestNamedDatabaseIsCollectedWithItsCompanions(t *testing.T) { // R62
	need(t, "sqlite3")
	const open = `sqlite3 m.db '.dbconfig no_ckpt_on_close on' 'pragma journal_mode=wal' 'create table if not exists t(n)' 'insert into t values (1)'`
	s := newSite(t)
	s.named = []string{"m.db"}
	collectRows := func(want string) {
		t.Helper()
		s.collect()
		if got := s.shell("rm -rf ../look; cp -r " + s.path("moor") + " ../look; sqlite3 ../look/m.db 'select count(*) from t'"); got != want+"\n" {
			t.Errorf("got %q rows, want %s", got, want)
		}
		if idle := s.collect(); idle.FileCount != 0 {
			t.Errorf("an idle run brought %+v", idle.Changes)
		}
	}

	s.shell(open)
	collectRows("1")
	s.shell(open + "; touch -d 1970-01-02 m.db")
	collectRows("2")
	s.shell(open) // only the log changes
	collectRows("3")
	s.shell("sqlite3 m.db 'insert into t values (1)'") // the log disappears
	collectRows("4")
	if s.exists("moor/m.db-wal") {
		t.Error("the former log lies beside the new database")
	}
}

func TestMappedCompanionNeedsNoSecondRun(t *testing.T) {
	s := newSite(t)
	s.write("m.db", "SQLite format 3\x00")
	s.write("m.db-shm", "old")
	s.collect()

	s.clock--
	s.write("m.db-shm", "new") // with the same time
	s.write("m.db", "SQLite format 3\x00 and more")
	if s.collect().HasMore {
		t.Error("more remains")
	}
	s.wantSameAsDevice()
}

func TestSourceWithOnlyLinksIsNamedOnce(t *testing.T) {
	s := newSite(t)
	s.shell("mkdir live; ln -s ../archive/cert.pem live/cert.pem; ln -s ../archive/key.pem live/key.pem")
	if got := s.collect().Warnings; len(got) != 1 || !strings.HasSuffix(got[0], `["moor/data"]`) {
		t.Errorf("got the warnings %q", got)
	}
	if got := s.collect().Warnings; len(got) != 0 {
		t.Errorf("the second run got the warnings %q", got)
	}
}

func TestGrownFileIsFoundAmongOthersThatBeginAlike(t *testing.T) {
	s := newSite(t)
	header := strings.Repeat("#", headBytes)
	var former []string
	for i := range 3 * maxLongerFiles {
		former = append(former, fmt.Sprintf("%sold %02d", header, i))
		s.write(fmt.Sprint(i), former[i])
	}
	s.collect()

	for i := range former {
		s.write(fmt.Sprint(i), fmt.Sprintf("%snewer %02d", header, i))
	}
	s.write("0.1", former[0]+" and its last line")
	s.collect()
	s.wantKept(former[1:]...)
}

// BenchmarkSaveRewrittenFiles shows that ten times the files cost about ten times as much. Put TMPDIR on tmpfs to leave out the
// disk's flushes.
func BenchmarkSaveRewrittenFiles(b *testing.B) {
	for _, start := range []struct{ name, text string }{{"distinct", ""}, {"alike", strings.Repeat("#", headBytes)}} {
		for _, count := range []int{wire.MaxHeldFiles / 10, wire.MaxHeldFiles} {
			b.Run(fmt.Sprintf("%s/%d", start.name, count), func(b *testing.B) {
				s := newSite(b)
				rewrite := func() {
					for i := range count {
						s.write(fmt.Sprint(i), fmt.Sprintf("%s%09d", start.text, s.clock))
					}
				}
				rewrite()
				s.collect()

				for b.Loop() {
					b.StopTimer()
					rewrite()
					b.StartTimer()
					s.collect()
				}
			})
		}
	}
}

func TestPrivateDirectoriesStayPrivate(t *testing.T) { // R62
	defer syscall.Umask(syscall.Umask(0o022))
	s := newSite(t)
	s.shell("mkdir old own; touch old/f own/f")
	s.collect()
	must(t, errors.Join(s.root.RemoveAll(indexDir), s.root.Chmod("moor/data/old", 0o755|fs.ModeSetgid), s.root.Chmod("moor/data/own", 0o775)))
	wantModes := func(want string) {
		t.Helper()
		x := saver{index: s.openIndex("id")}
		if got := fmt.Sprint(x.modeOf("moor/data/old"), x.modeOf("moor/data/own"), x.modeOf("moor/data/new")); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	s.shell("mkdir new; touch new/f; chmod 700 old own; chmod 550 new")
	defer s.shell("chmod 700 new")
	if got := s.collect().Warnings; len(got) != 1 || !strings.HasSuffix(got[0], `["moor/data/old"]`) {
		t.Errorf("got the warnings %q", got)
	}
	wantModes("dgrwx------ drwxrwxr-x drwxr-x---")

	must(t, s.root.Chmod("moor/data/old", 0o755))
	s.shell("touch old/g")
	s.collect()
	wantModes("drwxr-xr-x drwxrwxr-x drwxr-x---")
}

func TestLinkIsNamedOnceIfItReplacesSomething(t *testing.T) {
	s := newSite(t)
	s.shell("mkdir camera; touch camera/1; ln -s camera latest")
	first := s.collect().Warnings
	s.shell("mv camera ../usb; ln -s ../usb camera")
	if got := s.collect().Warnings; len(first) != 0 || len(got) != 1 || !strings.HasSuffix(got[0], `["moor/data/camera"]`) || len(s.collect().Warnings) != 0 {
		t.Errorf("got the warnings %q and %q", first, got)
	}
}

func TestSparseFileKeepsItsHoles(t *testing.T) {
	s := newSite(t)
	for _, script := range []string{"dd if=/dev/null of=disk bs=1024 seek=4096", "echo x >>disk; dd if=/dev/null of=disk bs=1024 seek=8192"} {
		s.shell(script)
		s.collect()
		s.wantSameAsDevice()
		info, err := s.root.Lstat("moor/data/disk")
		must(t, err)
		if blocks := info.Sys().(*syscall.Stat_t).Blocks; blocks > 1000 {
			t.Errorf("the file takes %d blocks", blocks)
		}
	}
}

func TestLargeFilesGrowBesideTheirCopies(t *testing.T) { // R62
	s := newSite(t)
	s.shell("head -c 2M /dev/urandom >a; head -c 2M /dev/urandom >b")
	s.collect()
	s.shell("echo more >>a; cp -p b b.1; echo more >>b")
	s.collect()
	s.wantSameAsDevice()
	s.wantKept()
}

func TestSmallArchiveCannotAskForEndlessCopies(t *testing.T) { // R62
	s := newSite(t)
	s.shell("echo text >a")
	s.collect()

	find := (&saver{index: s.openIndex("id"), machine: s.Machines["id"]}).limitCopies(func(wire.FileStart) string { return "held" })
	copies := 0
	for ; copies < 10 && find(wire.FileStart{Size: filearchive.MaxBytes / 2}) != ""; copies++ {
	}
	if copies != 2 {
		t.Errorf("got %d copies, want 2", copies)
	}
}
