package logfile

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestFollowResumesAfterLastReceivedText(t *testing.T) {
	for after, want := range map[string]string{
		"":               "three\nnew\n",
		"one\n":          "two\nthree\nnew\n",
		"three\n":        "new\n",
		"rotated away\n": "one\ntwo\nthree\nnew\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			l := Open(t.TempDir() + "/log")
			io.WriteString(l, "one\ntwo\nthree\n")
			time.AfterFunc(time.Second, func() { io.WriteString(l, "new\n") })
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var got strings.Builder
			if err := l.Follow(ctx, 1, after, &got, func() {}); err != nil || got.String() != want {
				t.Errorf("after %q: got %q, %v; want %q", after, got.String(), err, want)
			}
		})
	}
}
