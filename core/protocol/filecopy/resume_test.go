package filecopy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
)

func TestResumedCopySendsOnlyFilesThatDiffer(t *testing.T) {
	dir := t.TempDir()
	put := func(path, letter string, size int) {
		write(t, dir+path, strings.Repeat(letter, size), 0o600)
		if err := os.Chtimes(dir+path, time.Time{}, time.Unix(1, 0)); err != nil {
			t.Fatal(err)
		}
	}

	if err := os.Mkdir(dir+"/from", 0o700); err != nil {
		t.Fatal(err)
	}

	const count, small, large = 2 * (minLookahead + 2) * smallFilesPerTask, 1000, 1 << 20
	for i := range count {
		put(fmt.Sprint("/from/", i), "a", small)
	}

	put("/from/same", "a", large)
	put("/from/damaged", "a", large)
	a := attempt{from: dir + "/from", to: dir + "/to", as: wire.TreeNamed}
	a.run(t)
	put("/from/0", "b", small)
	put("/to/damaged", "\x00", large)

	a.again = true
	a.cut = large + count*100
	o := a.run(t)
	if o.sent != nil || o.received != nil || o.result.Files != count+2 || o.result.KeptBytes != large+(count-1)*small {
		t.Errorf("%+v", o)
	}

	if d := difference(t, a.from, a.to); d != "" {
		t.Errorf(`difference(a.from, a.to): got %q, want ""`, d)
	}
}

func TestEqualContentWithAnotherTime(t *testing.T) {
	oldTime, newTime := time.Unix(1, 0), time.Unix(2, 0)
	for _, c := range []struct {
		name        string
		attempt     attempt
		letter      string
		linked      bool
		wantSkipped bool
	}{
		{name: "upload", attempt: attempt{anyTime: true}, letter: "a", wantSkipped: true},
		{name: "upload in place", attempt: attempt{anyTime: true, inPlace: true}, letter: "a", wantSkipped: true},
		{name: "other content", attempt: attempt{anyTime: true}, letter: "b"},
		{name: "hard link", attempt: attempt{anyTime: true}, letter: "a", linked: true},
		{name: "download", letter: "a"},
	} {
		for _, size := range []int{MaxSmall, MaxSmall + 1} {
			t.Run(fmt.Sprint(c.name, "/", size), func(t *testing.T) {
				dir := t.TempDir()
				a := c.attempt
				a.from, a.to = dir+"/from", dir+"/to"
				a.as = wire.TreeNamed
				a.again = true // counts skipped bytes as kept
				want := entry{0o640, newTime.UnixNano(), strings.Repeat("a", size)}

				if err := errors.Join(os.Mkdir(a.from, 0o700), os.Mkdir(a.to, 0o700)); err != nil {
					t.Fatal(err)
				}
				write(t, dir+"/from/file", want.content, 0o600)
				write(t, dir+"/to/file", strings.Repeat(c.letter, size), want.mode)
				err := errors.Join(os.Chtimes(dir+"/from/file", newTime, newTime), os.Chtimes(dir+"/to/file", oldTime, oldTime))
				if c.linked {
					err = errors.Join(err, os.Link(dir+"/to/file", dir+"/link"))
				}
				if err != nil {
					t.Fatal(err)
				}

				o := a.run(t)
				if o.sent != nil || o.received != nil || o.result.Files != 1 || (o.result.KeptBytes > 0) != c.wantSkipped {
					t.Errorf("got %+v, want one file, skipped: %t", o, c.wantSkipped)
				}
				for name, got := range readTree(t, a.to) {
					if got != want {
						t.Errorf("%s: got mode %v and time %d, want %v, %d and the new content", name, got.mode, got.mtime, want.mode, want.mtime)
					}
				}
				if link, err := os.Stat(dir + "/link"); c.linked && (err != nil || !link.ModTime().Equal(oldTime)) {
					t.Errorf("the other link changed: %+v, %v", link, err)
				}
			})
		}
	}
}

func TestLargeSparseFileIsNotHashedForItsTime(t *testing.T) {
	r := &Receiver{opts: ReceiveOptions{SkipIgnoresMtime: true}}
	for _, c := range []struct {
		name            string
		size, allocated int64
		want            bool
	}{
		{"dense", 1 << 30, 1 << 30, true},
		{"compressed", minSparseSize, 4096, true},
		{"disk image", minSparseSize + 1, 4096, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			old := &unix.Stat_t{Size: c.size, Blocks: c.allocated / 512, Nlink: 1, Uid: uint32(os.Geteuid())}
			if got := r.canJustUpdateMtime(old); got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
		})
	}
}

func FuzzResumedReceiver(f *testing.F) {
	for _, q := range []hashQueryFrame{{}, {parentID: 1, name: "a"}, {parentID: 1, name: "../a"}, {parentID: 9, name: "a"}} {
		asked := appendFrame(frames{}.dir(1, 0, ""), Query, q.appendPayload(nil))
		f.Add([]byte(frames(appendFrame(asked, Same, q.appendPayload([]byte{0}))).up(1).over()))
	}
	f.Fuzz(func(t *testing.T, sent []byte) {
		dir := t.TempDir()
		frames(sent).received(t, dir+"/to", "to", ReceiveOptions{Recursive: true, IsResumed: true, SkipIgnoresMtime: true})
		if entries, _ := os.ReadDir(dir); len(entries) > 1 {
			t.Errorf("the copy has left its destination: %v", entries)
		}
	})
}

// buildFixedTimes writes one version of a tree whose files all have the same time, as reproducible builds do.
func buildFixedTimes(t *rapid.T, dir string, sizes []int) {
	must(t, os.MkdirAll(dir, 0o700))
	for i, size := range sizes {
		path := fmt.Sprint(dir, "/", i)
		content := bytes.Repeat([]byte{rapid.ByteRange('a', 'c').Draw(t, "content")}, size)
		must(t, errors.Join(os.WriteFile(path, content, 0o600), os.Chtimes(path, time.Time{}, time.Unix(1, 0))))
	}
}

// Files change without changing their size or time, and a log grows, both before the copy and between its attempts.
func TestCutCopyOverOlderVersionEndsEqual(t *testing.T) {
	tier.Slow(t)
	rapid.Check(t, func(rt *rapid.T) {
		dir, clean := scratch(rt)
		defer clean()

		sizes := rapid.SliceOfN(rapid.SampledFrom([]int{0, 20, MaxSmall + 1, BlockSize + 1}), 1, 6).Draw(rt, "sizes")
		a := attempt{from: dir + "/from", to: dir + "/to", as: wire.TreeNamed, inPlace: rapid.Bool().Draw(rt, "in place")}
		buildFixedTimes(rt, a.to, sizes)
		buildFixedTimes(rt, a.from, sizes)
		log := bytes.Repeat([]byte("line\n"), minPartialSize/3)
		must(rt, os.WriteFile(a.from+"/log", log, 0o600))

		for range rapid.IntRange(1, 3).Draw(rt, "cuts") {
			a.cut = 1 + rapid.Int64Range(0, 20).Draw(rt, "cut")*100_000 + rapid.Int64Range(0, 99_999).Draw(rt, "more")
			a.run(t)
			if partial, _ := filepath.Glob(a.to + "/" + tempPrefix + "*"); len(partial) > 1 {
				rt.Fatalf("want at most the log's partial file, got %v", partial)
			}

			a.again = true
			switch rapid.IntRange(0, 3).Draw(rt, "change") {
			case 1:
				log = append(log, "line\n"...)
			case 2:
				log = log[:5] // rotated
			case 3:
				buildFixedTimes(rt, a.from, sizes)
			}

			must(rt, os.WriteFile(a.from+"/log", log, 0o600))
		}

		a.cut = 0
		if o := a.run(t); o.sent != nil || o.received != nil || len(o.problems) != 0 {
			rt.Fatalf("want the last attempt to succeed, got %+v", o)
		}

		if d := difference(t, a.from, a.to); d != "" {
			rt.Fatalf("the trees differ after a successful copy: %.200s", d)
		}
	})
}

// interruptLog leaves a partial file for a log, and returns its path.
func interruptLog(t *testing.T) (a attempt, partial string) {
	dir := t.TempDir()
	a = attempt{from: dir + "/from", to: dir + "/to", plain: true, cut: 3 << 20}
	write(t, a.from, strings.Repeat("a", 4<<20), 0o600)
	a.run(t)
	left, _ := filepath.Glob(dir + "/" + tempPrefix + "*")
	if len(left) != 1 {
		t.Fatalf("want one partial file, got %v", left)
	}
	a.cut = 0
	return a, left[0]
}

func TestPartialFileIsResumed(t *testing.T) {
	for name, change := range map[string]func(a attempt, partial string) error{
		"the source grew": func(a attempt, _ string) error { return os.Truncate(a.from, 5<<20) },
		"an older fleet left it": func(a attempt, partial string) error {
			st, _ := os.Stat(a.from)
			return os.Rename(partial, filepath.Dir(partial)+"/"+legacyPartialFileName(largeFileFrame{size: st.Size(), mtime: st.ModTime().UnixNano()}, "to"))
		},
	} {
		a, partial := interruptLog(t)
		if err := change(a, partial); err != nil {
			t.Fatal(err)
		}
		o := a.run(t)
		if left, _ := filepath.Glob(filepath.Dir(partial) + "/" + tempPrefix + "*"); o.received != nil || o.result.KeptBytes < minPartialSize || len(left) > 0 {
			t.Errorf("%s: want a resumed copy and no partial file, got %+v and %v", name, o, left)
		}
	}
}

func TestPartialFileOfRunningCopyIsLeftAlone(t *testing.T) {
	a, partial := interruptLog(t)
	running, err := os.Open(partial)
	if err != nil {
		t.Fatal(err)
	}
	defer running.Close()

	if err := filelock.TryLock(running); err != nil {
		t.Fatal(err)
	}

	before, _ := running.Stat()
	write(t, a.from, "shorter", 0o600)
	o := a.run(t)
	if after, err := os.Stat(partial); o.received != nil || err != nil || after.Size() != before.Size() {
		t.Errorf("want a copy that does not touch the locked file, got %+v, %v", o, err)
	}
}

func TestSamplesOnlyRuleOutFiles(t *testing.T) { // R34
	old := strings.Repeat("o", minSampledSize)
	edited := func(at int) string { return old[:at] + "x" + old[at+1:] }
	for _, c := range []struct {
		name, content       string
		isHashed, isSkipped bool
	}{
		{"unchanged", old, true, true},
		{"new start", edited(0), false, false},
		{"new end", edited(len(old) - 1), false, false},
		{"edit between the samples", edited(sampleSize), true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir+"/new", c.content, 0o600)
			write(t, dir+"/old", old, 0o600)
			if got := receiverHashes(t, dir+"/new", dir+"/old"); got != c.isHashed {
				t.Errorf("the receiver hashed its file: got %t, want %t", got, c.isHashed)
			}

			o := attempt{from: dir + "/new", to: dir + "/old", again: true, anyTime: true}.run(t)
			got, err := os.ReadFile(dir + "/old")
			if err != nil || string(got) != c.content || (o.result.KeptBytes > 0) != c.isSkipped {
				t.Errorf("got %+v (%v), want the new content and skipped=%t", o, err, c.isSkipped)
			}
		})
	}
}

// receiverHashes reports whether a receiver answers a sender's first query with a hash.
func receiverHashes(t *testing.T, from, to string) bool {
	src, srcErr := OpenSource(LocalFS{}, from, false)
	dst, dstErr := OpenDestination(LocalFS{}, to, "", "")
	if err := errors.Join(srcErr, dstErr); err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	defer dst.Close()

	var wg sync.WaitGroup
	defer wg.Wait()
	sender, queries := pair(t)
	defer queries.Close()
	receiver, answers := pair(t)
	defer answers.Close()

	wg.Go(func() {
		NewSender(t.Context(), sender, src, SendOptions{SkipExisting: true, SendSampleHashes: true}).Run()
	})
	wg.Go(func() {
		NewReceiver(t.Context(), receiver, dst, ReceiveOptions{SkipExisting: true, SkipIgnoresMtime: true}).Run()
	})
	wg.Go(func() { io.Copy(answers, queries) })

	for r := NewFrameReader(answers); ; {
		kind, payload, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if kind == Hash {
			return len(payload) > 0
		}
	}
}

func TestDownloadRefusesSamples(t *testing.T) {
	query := frames(appendFrame(nil, Sampled, hashQueryFrame{size: minSampledSize}.appendPayload(make([]byte, hashLen))))
	if _, _, err := query.received(t, t.TempDir(), "file", ReceiveOptions{SkipExisting: true}); !errors.Is(err, ErrMalformed) {
		t.Errorf("got %v, want ErrMalformed", err)
	}
}
