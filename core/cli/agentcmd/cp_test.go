package agentcmd

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// cutCopy is a Target on which each copy attempt fails after one minute. reaches() returns how many bytes the attempt
// has copied by then.
type cutCopy struct {
	reach.Target
	attempts int
	reaches  func(attempt int) int64
}

func (c *cutCopy) DelegateCopy(_ context.Context, p agentclient.Copy) (agentclient.CopyOutcome, bool, error) {
	c.attempts++
	time.Sleep(time.Minute)
	p.Progress(0, c.reaches(c.attempts))
	return agentclient.CopyOutcome{Begun: true}, true, errors.New("the cable broke")
}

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
				way := &cutCopy{reaches: x.reaches}
				r := &copyRun{call: &command.Call{Stderr: command.NewText(io.Discard)}, show: &copyProgress{},
					src: &copyPlace{Machine: "box", copyAgent: copyAgent{target: way}}, dst: &copyPlace{path: t.TempDir()}}
				_, err := r.attempts(t.Context())
				if f := fault.Of(err); f == nil || f.Exit != fault.Unreachable || way.attempts != x.attempts {
					t.Errorf("%d attempts: %v", way.attempts, err)
				}
			})
		})
	}
}
