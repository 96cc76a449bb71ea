package install

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

func TestResumedUploadSendsOnlyMissingBlocks(t *testing.T) {
	const b = resumeBlock
	archive := make([]byte, 5*b+100)
	rand.NewChaCha8([32]byte{}).Read(archive)

	var sums []byte
	for i := range len(archive) / b {
		sums = fmt.Appendf(sums, "%x\n", sha256.Sum256(archive[i*b:][:b]))
	}

	damaged := func(offsets ...int) []byte {
		partial := slices.Clone(archive)
		for _, offset := range offsets {
			partial[offset]++
		}
		return partial
	}

	for name, c := range map[string]struct {
		partial []byte
		want    []missingRange
	}{
		"no file":         {nil, []missingRange{{0, 5*b + 100}}},
		"the beginning":   {archive[:2*b+7], []missingRange{{2 * b, 3*b + 100}}},
		"several parts":   {damaged(0, 2*b, 4*b-1), []missingRange{{0, b}, {2 * b, 2 * b}, {5 * b, 100}}},
		"too long a file": {append(damaged(), make([]byte, b)...), []missingRange{{5 * b, 100}}},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "archive")
			if c.partial != nil {
				if err := os.WriteFile(file, c.partial, 0o600); err != nil {
					t.Fatal(err)
				}
			}

			run := func(script string, input []byte, args ...string) string {
				cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-c", script, "sh", file, strconv.Itoa(b)}, args...)...)
				cmd.Stdin = bytes.NewReader(input)
				out, err := cmd.Output()
				if err != nil {
					t.Fatal(err)
				}
				return string(out)
			}

			gaps := missingRanges(run(keepBlocksScript, sums), int64(len(archive)))
			if !slices.Equal(gaps, c.want) {
				t.Fatalf("gaps %v, want %v", gaps, c.want)
			}

			for _, g := range gaps {
				run(fillGapScript, archive[g.offset:][:g.length], strconv.FormatInt(g.offset/b, 10))
			}

			if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, archive) {
				t.Errorf("the file differs from the archive: %d of %d bytes, %v", len(got), len(archive), err)
			}
		})
	}
}

func TestResumedUploadSurvivesAnotherLostConnection(t *testing.T) {
	reader, lost, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer lost.Close()

	reader.Close()
	file := filepath.Join(t.TempDir(), "archive")
	cmd := exec.CommandContext(t.Context(), "sh", "-c", fillGapScript, "sh", file, strconv.Itoa(resumeBlock), "0")
	cmd.Stdin = bytes.NewReader([]byte("a part"))
	cmd.Stdout = lost
	cmd.Stderr = lost
	if err := cmd.Run(); err != nil {
		t.Error(err)
	}

	if got, err := os.ReadFile(file); string(got) != "a part" {
		t.Errorf("the file holds %q: %v", got, err)
	}
}

func FuzzFindGaps(f *testing.F) {
	f.Add("+--+", uint32(4*resumeBlock+1))
	f.Add("+\xff++", uint32(resumeBlock))
	f.Fuzz(func(t *testing.T, marks string, size uint32) {
		end := int64(-1)
		for _, g := range missingRanges(marks, int64(size)) {
			if g.offset <= end || g.offset%resumeBlock != 0 || g.length <= 0 || g.offset+g.length > int64(size) {
				t.Fatalf("gap %v after %d, in %d bytes", g, end, size)
			}
			end = g.offset + g.length
		}
	})
}
