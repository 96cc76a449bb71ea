package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// withoutLinks is a file system such as exFAT.
type withoutLinks struct {
	osTree
	refusal syscall.Errno
}

func (w withoutLinks) Link(from, to string) error {
	return &os.LinkError{Op: "link", Old: from, New: to, Err: w.refusal}
}

func TestRenameNewNeedsNoHardLinks(t *testing.T) {
	for _, refusal := range []syscall.Errno{syscall.EPERM, syscall.ENOTSUP, syscall.ENOSYS} {
		dir := t.TempDir()
		from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
		for _, step := range []struct {
			content string // "" if the source is missing
			want    error
		}{{"", fs.ErrNotExist}, {"first", nil}, {"second", fs.ErrExist}} {
			if step.content != "" {
				if err := os.WriteFile(from, []byte(step.content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if err := RenameNoReplaceIn(withoutLinks{refusal: refusal}, from, to); !errors.Is(err, step.want) {
				t.Errorf("%v, %q: got %v, want %v", refusal, step.content, err, step.want)
			}
		}

		if got, err := os.ReadFile(to); string(got) != "first" {
			t.Errorf("%v: got %q and %v, want the first file", refusal, got, err)
		}
	}
}
