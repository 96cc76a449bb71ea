package patch

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
)

type files map[string][]byte

func (f files) archive() []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(f)) {
		w.WriteHeader(&tar.Header{Name: name, Size: int64(len(f[name]))})
		w.Write(f[name])
	}
	w.Close()
	return out.Bytes()
}

func random(seed byte, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

// withChangedBlocks replaces one percent of the data, in blocks of 4 KiB.
func withChangedBlocks(data []byte) []byte {
	changed := slices.Clone(data)
	source := rand.NewChaCha8([32]byte{255})
	for part := range slices.Chunk(changed, 400<<10) {
		source.Read(part[:min(len(part), 4<<10)])
	}
	return changed
}

func section(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

// roundTrip returns a patch that it has verified.
func roundTrip(t testing.TB, base, target []byte) []byte {
	t.Helper()
	var patch, result bytes.Buffer
	if err := Make(t.Context(), &patch, section(base), section(target)); err != nil {
		t.Fatal(err)
	}
	if err := Apply(&result, section(base), bytes.NewReader(patch.Bytes())); err != nil || !bytes.Equal(result.Bytes(), target) {
		t.Fatalf("the patch gives another archive: %v", err)
	}
	return patch.Bytes()
}

func TestPatchHasOnlyWhatHasChanged(t *testing.T) {
	large := random(1, 9<<20)
	base := files{"app": large, "settings": []byte("v1")}.archive()
	for name, c := range map[string]struct {
		target files
		limit  int
	}{
		"nothing":           {files{"app": large, "settings": []byte("v1")}, 100},
		"another file":      {files{"app": large, "settings": []byte("v2")}, 500},
		"a removed file":    {files{"app": large}, 100},
		"a new file before": {files{"a": random(2, 5<<20), "app": large}, 5<<20 + 2000},
		"blocks":            {files{"app": withChangedBlocks(large)}, len(large) * 3 / 100},
		"an insertion":      {files{"app": slices.Concat(random(2, 1001), large)}, len(large) * 3 / 100},
		"a shorter file":    {files{"app": large[:5<<20+1]}, 10_000},
		"a longer file":     {files{"app": slices.Concat(large, make([]byte, 4<<20))}, 10_000},
	} {
		t.Run(name, func(t *testing.T) {
			if size := len(roundTrip(t, base, c.target.archive())); size > c.limit {
				t.Errorf("the patch has %d bytes, want at most %d", size, c.limit)
			}
		})
	}
}

func TestPatchFollowsMovedContent(t *testing.T) {
	const mib, overhead = 1 << 20, 100_000
	old, added := random(1, 7*mib), random(2, 3*mib+1)
	base := files{"app": old}.archive()
	relinked := slices.Clone(old[:3*mib])
	for i := 0; i < len(relinked); i += 1000 {
		relinked[i]++
	}

	for _, c := range []struct {
		name     string
		content  []byte
		newBytes int
	}{
		{"insertion near the start", slices.Concat(old[:999], added, old[999:]), len(added)},
		{"insertion and edits", slices.Concat(added, withChangedBlocks(old)), len(added) + len(old)/100},
		{"moved block before relinked code", slices.Concat(old[6*mib:][:400<<10], relinked), len(relinked) / 100},
		{"deletion", slices.Concat(old[:999], old[5*mib:]), 0},
		{"swapped halves", slices.Concat(old[3*mib:], old[:3*mib]), 0},
		{"short excerpt from far away", slices.Concat(old[6*mib:][:minMovedBytes/2], old[:mib]), minMovedBytes / 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			size := len(roundTrip(t, base, files{"app": c.content}.archive()))
			if want := c.newBytes + overhead; size > want {
				t.Errorf("got a patch of %d bytes, want at most %d", size, want)
			}
		})
	}
}

func TestManyChangedFilesFitIntoPieces(t *testing.T) {
	base, target := files{}, files{}
	for i := range maxSpans + 100 {
		base[fmt.Sprintf("%06d", i/2*2)] = nil
		target[fmt.Sprintf("%06d", i)] = nil
	}
	roundTrip(t, base.archive(), target.archive())
}

func TestUnrelatedFilesGetNoPatch(t *testing.T) {
	base := files{"app": random(1, 100_000)}.archive()
	target := files{"app": random(2, 100_000)}.archive()
	if err := Make(t.Context(), io.Discard, section(base), section(target)); !errors.Is(err, ErrTooDifferent) {
		t.Errorf("got %v", err)
	}
}

func TestMemoryDoesNotGrowWithArchive(t *testing.T) {
	data := random(1, maxLiteralBytes)
	base := files{"app": data}.archive()
	patch := bytes.Repeat(roundTrip(t, base, files{"app": data[1:]}.archive()), 64)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := Apply(io.Discard, section(base), bytes.NewReader(patch))
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || allocated > 20<<20 {
		t.Errorf("a result of 256 MiB has allocated %d MiB: %v", allocated>>20, err)
	}
}

func FuzzApply(f *testing.F) {
	data := random(1, 20_000)
	base := files{"app": data}.archive()
	patch := roundTrip(f, base, files{"app": data[1:]}.archive())
	f.Add(patch)
	f.Add(patch[:len(patch)/2])
	f.Add(bytes.Repeat([]byte{255}, 12))
	f.Fuzz(func(_ *testing.T, patch []byte) { Apply(io.Discard, section(base), bytes.NewReader(patch)) })
}

func FuzzEntries(f *testing.F) {
	f.Add(files{"a": []byte("text"), "b": nil}.archive())
	f.Fuzz(func(t *testing.T, archive []byte) {
		entries, _ := entriesOf(section(archive))
		var end int64
		for _, e := range entries {
			if e.Offset != end || e.Length < 0 {
				t.Fatalf("%+v follows the offset %d", e, end)
			}
			end = e.end()
		}
	})
}

func TestRenamedFileIsComparedWithItsPredecessor(t *testing.T) {
	bundle := random(1, 100_000)
	for before, after := range map[string]string{
		"app/index-a1.js":   "app/index-b2.js",
		"app/a1.js":         "app/b2.js",
		"app/a1/main.js":    "app/b2/main.js",
		"app-1/lib/main.js": "app-2/lib/main.js",
		"server-1.0":        "server-1.1",
	} {
		base := files{before: bundle, "app/index-c3.js": random(2, 50_000), "app/index-d4.js": random(3, 200_000)}
		if size := len(roundTrip(t, base.archive(), files{after: bundle[1000:]}.archive())); size > 1000 {
			t.Errorf("%s: the patch has %d bytes", after, size)
		}
	}
}
