package release

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func digestOf(content string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(content))) }

// filesAfter resolves one attempt for each word: a letter is an archive, "!" marks a failure, "-" has no files, and "rm" removes.
func filesAfter(t *testing.T, attempts string) ArchiveCache {
	data := t.TempDir()
	f := ArchiveCacheIn(data)
	if f.diskFreeBytes() < LowDiskBytes+1<<20 {
		t.Skip("the disk is too full to keep archives")
	}

	for word := range strings.FieldsSeq(attempts) {
		content, fails := strings.CutSuffix(word, "!")
		mark := wire.ReleaseMark{Name: "till", Version: "v"}
		switch content {
		case "rm":
			mark.Version = ""
		case "-":
		default:
			path := filepath.Join(data, "download")
			if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			f.AddForAttempt("till", digestOf(content), path)
		}

		f.promoteOrDropAttempt(Version{ReleaseMark: mark}, !fails)
	}

	return f
}

func keptLetters(f ArchiveCache) (letters string) {
	for _, content := range []string{"a", "b", "c"} {
		if file := f.OpenVerified("till", digestOf(content)); file != nil {
			file.Close()
			letters += content
		}
	}
	return letters
}

func TestMachineKeepsCurrentAndPreviousFiles(t *testing.T) { // R53
	for attempts, want := range map[string]string{
		"a b c": "bc", "a b b": "ab", "a b c!": "ab", "a b a!": "ab", "a b a c": "ac", "a b -": "b", "a b - -": "", "a b rm": "", "a b rm!": "ab",
	} {
		if got := keptLetters(filesAfter(t, attempts)); got != want {
			t.Errorf("after %s: got %q, want %q", attempts, got, want)
		}
	}
}

func TestPreviousFilesAreDroppedFirst(t *testing.T) {
	for _, c := range []struct {
		free, limit int64
		want        string
	}{{LowDiskBytes, 2, "ab"}, {LowDiskBytes - 1, 2, "b"}, {LowDiskBytes + 5, 1, "b"}, {fullDiskBytes - 1, 2, "b"}, {fullDiskBytes - 2, 2, ""}} {
		f := filesAfter(t, "a b")
		f.evict(c.free, c.limit)
		if got := keptLetters(f); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
