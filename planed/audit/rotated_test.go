package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func lineOf(e wire.AuditEntry) []byte {
	line, _ := json.Marshal(e)
	return append(line, '\n')
}

// openSmallFile opens a sink's file that is rotated after about four entries.
func openSmallFile(t *testing.T, path string) *sinkFile {
	t.Helper()
	f, _, err := openSinkFile(path, func() {})
	must(t, err)
	t.Cleanup(func() { f.close() })
	f.sizeLimit, f.rotateAt = 1000, 1000
	return f
}

func appendEntries(t *testing.T, f *sinkFile, entries []wire.AuditEntry) {
	t.Helper()
	for _, e := range entries {
		must(t, f.writeLine(lineOf(e)))
	}
}

func readCopyAt(path string) (VerifiedRange, error) {
	log, err := OpenCopy(path)
	if err != nil {
		return VerifiedRange{}, err
	}
	defer log.Close()
	return VerifyCopy(log, func(wire.AuditEntry) bool { return true })
}

func wantCopy(t *testing.T, path string, entries []wire.AuditEntry) {
	t.Helper()
	want := VerifiedRange{entries[0].Seq, HeadAt(entries[len(entries)-1])}
	if got, err := readCopyAt(path); got != want || err != nil {
		t.Errorf("%s: got %+v (%v), want %+v", filepath.Base(path), got, err, want)
	}
}

func TestRotatedFilesHaveEveryEntryOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	must(t, os.WriteFile(path, nil, 0o600))
	must(t, os.Chmod(path, 0o640))
	all := chain(30)

	appendEntries(t, openSmallFile(t, path), all[:15])
	compressRotated(t.Context(), path)
	appendEntries(t, openSmallFile(t, path), all[15:])
	wantCopy(t, path, all) // some files are compressed, and some are not

	compressRotated(t.Context(), path)
	wantCopy(t, path, all)
	files, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*"))
	if len(files) < 5 {
		t.Errorf("got %q, want several rotated files", files)
	}
	for i, file := range files {
		info, err := os.Stat(file)
		must(t, err)
		wantCompressed := file != path && i != len(files)-1 // a log shipper may still be reading the latest
		if info.Mode() != 0o640 || (filepath.Ext(file) == CompressedSuffix) != wantCompressed {
			t.Errorf("got %s with mode %v, want mode 0640, and compressed: %t", file, info.Mode(), wantCompressed)
		}
	}
}

func TestFileThatWasSetAsideKeepsItsOwnHistory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	before := chain(20)
	after := slices.Clone(before[:6])
	for len(after) < 25 {
		after = append(after, NextEntry(HeadAt(after[len(after)-1]), Event{At: time.Now(), Action: "other"}))
	}

	appendEntries(t, openSmallFile(t, path), before)
	compressRotated(t.Context(), path)
	must(t, os.Rename(path, path+".before-restore.1"))
	appendEntries(t, openSmallFile(t, path), after)
	compressRotated(t.Context(), path)

	wantCopy(t, path+".before-restore.1", before)
	wantCopy(t, path, after)
}

func TestSinkDoesNotRotateFileThatAnotherProgramRenamed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	all := chain(30)
	f := openSmallFile(t, path)
	appendEntries(t, f, all[:10])

	must(t, os.Rename(path, path+".1"))
	must(t, os.WriteFile(path, nil, 0o600)) // as logrotate does, before it reloads the plane
	appendEntries(t, f, all[10:20])
	appendEntries(t, openSmallFile(t, path), all[20:])

	wantCopy(t, path+".1", all[:20])
	wantCopy(t, path, all[20:])
}

func TestRotationSurvivesCrash(t *testing.T) {
	all := chain(5)
	for name, isRenamed := range map[string]bool{"before the first rename": false, "between the renames": true} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "audit.log")
			appendEntries(t, openSmallFile(t, path), all[:2])
			must(t, os.WriteFile(nextFilePath(path), lineOf(all[2]), 0o600))
			if isRenamed {
				must(t, os.Rename(path, path+rotatedSuffix(1, HeadAt(all[1]))))
			}

			f, last, err := openSinkFile(path, func() {})
			must(t, err)
			defer f.close()
			appendEntries(t, f, all[last.Seq:])
			wantCopy(t, path, all)
		})
	}
}

func TestDamagedRotatedFileIsAnError(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	appendEntries(t, openSmallFile(t, path), chain(20))
	compressRotated(t.Context(), path)
	damaged := listRotated(filepath.Dir(path))[1].path + CompressedSuffix
	info, err := os.Stat(damaged)
	must(t, err)
	must(t, os.Truncate(damaged, info.Size()-30))

	if got, err := readCopyAt(path); err == nil {
		t.Errorf("got %+v, want an error", got)
	}
}

// The file stands for one that an older planed has filled. Only its last line is read at the start.
func TestSinkRotatesLargeFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit.log")
		all := chain(4)
		blankLines := bytes.Repeat(append(bytes.Repeat([]byte(" "), 1<<16-1), '\n'), maxFileBytes>>16)
		must(t, os.WriteFile(path, slices.Concat(lineOf(all[0]), blankLines, lineOf(all[1])), 0o600))

		sink, err := OpenSink(path, Genesis)
		must(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go sink.Run(ctx, &source{entries: all, changed: make(chan struct{})})
		synctest.Wait()

		if rotated := listRotated(filepath.Dir(path)); len(rotated) != 1 || rotated[0].isCompressed {
			t.Errorf("got the rotated files %+v, want one that awaits the next rotation", rotated)
		}
		wantCopy(t, path, all)
	})
}

func FuzzTrimToLastEntry(f *testing.F) {
	f.Add(append(lineOf(chain(1)[0]), `{"seq":2`...))
	f.Add([]byte("\r\n\x00"))
	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), "audit.log")
		must(t, os.WriteFile(path, content, 0o600))
		if file, _, err := openSinkFile(path, nil); err == nil {
			file.close()
			content = content[:bytes.LastIndexByte(content, '\n')+1]
		}
		if got, _ := os.ReadFile(path); !bytes.Equal(got, content) {
			t.Errorf("got %q, want %q", got, content)
		}
	})
}
