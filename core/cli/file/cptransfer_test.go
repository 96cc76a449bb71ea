package file

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// fleet gives up on a copy only when it stops making progress. Slow progress is enough to continue.
func TestCopyWithoutProgressGivesUp(t *testing.T) {
	for name, x := range map[string]struct {
		reaches  func(attempt int) int64
		attempts int
	}{
		"compared":  {func(int) int64 { return 1 << 30 }, 1 + uselessTries},
		"new twice": {func(n int) int64 { return min(int64(n), 3) << 30 }, 3 + uselessTries},
		// Only every fourth attempt gets further than any earlier attempt.
		"hardly": {func(n int) int64 {
			if n%4 == 0 && n <= 40 {
				return int64(n)
			}
			return 1
		}, 40 + uselessTries},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				attempts := 0
				copying := &transfer{call: &command.Call{Stderr: command.NewText(io.Discard)}, display: &copyProgress{}}
				// Each attempt fails after one minute. x.reaches returns how many bytes it has copied by then.
				_, err := copying.repeat(t.Context(), func(context.Context, bool) (agentclient.CopyOutcome, error) {
					attempts++
					time.Sleep(time.Minute)
					copying.setProgress(0, x.reaches(attempts))
					return agentclient.CopyOutcome{Begun: true}, errors.New("the cable broke")
				})
				if f := fault.Of(err); f == nil || f.Exit != fault.Unreachable || attempts != x.attempts {
					t.Errorf("%d attempts: %v", attempts, err)
				}
			})
		})
	}
}
