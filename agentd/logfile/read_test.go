package logfile

import (
	"context"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

func TestPrintFollowsLogIntoNewFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "log")
		l := Open(path)
		io.WriteString(l, "one\ntwo\n")

		ctx, cancel := context.WithTimeout(t.Context(), 10*pollInterval)
		defer cancel()

		var out strings.Builder
		done := make(chan error)
		go func() { done <- Print(ctx, path, 1, true, &out) }()
		synctest.Wait()
		long := strings.Repeat("x", MaxSize-10) + "\n"
		io.WriteString(l, long)
		io.WriteString(l, "in the new file\n")
		if err := <-done; out.String() != "two\n"+long+"in the new file\n" {
			t.Errorf("Print wrote %d bytes: %v", out.Len(), err)
		}

		out.Reset()
		if err := Print(t.Context(), path, 2, false, &out); err != nil || out.String() != long+"in the new file\n" {
			t.Errorf("want one line of each file, got %d bytes: %v", out.Len(), err)
		}
	})
}
