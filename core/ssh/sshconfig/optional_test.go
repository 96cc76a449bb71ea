package sshconfig

import (
	"context"
	"io"
	"os/exec"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestFirstOptionalQueryHasHeadStart(t *testing.T) {
	const url = "visit https://login.invalid\n"
	for _, tt := range []struct {
		name, prints string
		takes        time.Duration
		wantSecondAt time.Duration // 0 for never
	}{
		{"sign-on", url, 10 * time.Second, 10 * time.Second},
		{"unanswered sign-on", url, time.Minute, 0},
		{"one host's probe hangs", "", time.Minute, headStart},
		{"quick program", "", time.Millisecond, time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				gate := &NewTerminal(io.Discard, nil).optional
				began := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), askTimeout)
				defer cancel()

				var first sync.WaitGroup
				defer first.Wait()
				first.Go(func() {
					gate.run(ctx, query{}, askTimeout, func(_ *exec.Cmd, stderr *limited) error {
						io.WriteString(stderr, tt.prints)
						<-time.After(tt.takes)
						return nil
					})
				})
				synctest.Wait()

				var got time.Duration
				gate.run(t.Context(), query{}, askTimeout, func(*exec.Cmd, *limited) error {
					got = time.Since(began)
					return nil
				})
				if got != tt.wantSecondAt {
					t.Errorf("the second program started after %v, want %v", got, tt.wantSecondAt)
				}
			})
		})
	}
}
